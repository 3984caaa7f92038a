package node

import "fmt"

// table is a data structure whose invariants can be checked.
type table interface {
	// Check returns an error for the first violated invariant.
	Check() error
	// Changes returns a counter that increases whenever the checked state changes.
	Changes() uint64
}

// checker tracks which tables have changed, so that unchanged tables are not checked again.
type checker struct {
	steps uint64
	last  []checkpoint // each table's last check
}

// A checkpoint holds the node's step counter and a table's change counter.
type checkpoint struct{ steps, changes uint64 }

const (
	// fullCheckInterval is the number of steps between checks of an unchanged table. These checks
	// catch changes that a table failed to count.
	fullCheckInterval = 64
	// Checking a large table after every change would dominate the run time. A table with more than
	// largeTable entries may therefore skip one check of either kind per entriesPerChange
	// additional entries.
	largeTable       = 256
	entriesPerChange = 8
)

// maxUnchecked returns how many consecutive checks t may skip.
func maxUnchecked(t table) uint64 {
	if sized, ok := t.(interface{ Len() int }); ok {
		return uint64(max(sized.Len()-largeTable, 0) / entriesPerChange)
	}
	return 0
}

// isDue reports whether t must be checked again.
func isDue(t table, last, now checkpoint) bool {
	skips := maxUnchecked(t)
	return now.changes-last.changes > skips || (now.steps-last.steps)/fullCheckInterval > skips
}

func (n *Node) checkedTables() []table {
	return []table{n.tables.Map, n.tables.Leaves, mapLinks{n}, n.store, n.served, n.membership}
}

// Check returns an error for the first violated invariant of the node's tables.
func (n *Node) Check() error {
	for _, t := range n.checkedTables() {
		if err := t.Check(); err != nil {
			return err
		}
	}
	return n.links.Check()
}

// checkStep panics if an invariant is violated, which always indicates a local bug rather than a
// misbehaving peer. The link table is checked after every step, because heartbeat modifies links in
// place without counting changes.
func (n *Node) checkStep() {
	c := &n.checker
	if c.last == nil {
		c.last = make([]checkpoint, len(n.checkedTables()))
	}
	c.steps++
	for i, t := range n.checkedTables() {
		now := checkpoint{c.steps, t.Changes()}
		if c.steps > 1 && !isDue(t, c.last[i], now) {
			continue
		}
		c.last[i] = now
		must(t.Check())
	}
	must(n.links.Check())
	must(n.checkPhase())
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// mapLinks implements the table interface for one invariant: every node in the neighbor map has a
// link.
type mapLinks struct{ n *Node }

// Changes counts the events that can leave a map entry without a link.
func (m mapLinks) Changes() uint64 { return m.n.tables.Map.Changes() + m.n.links.Closed() }

// Check returns an error if a map entry has no link.
func (m mapLinks) Check() error {
	for _, nb := range m.n.tables.Map.All() {
		if !m.n.links.Linked(nb.ID) {
			return fmt.Errorf("node: %s is in the map without a link", nb.ID.Short())
		}
	}
	return nil
}
