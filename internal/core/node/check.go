package node

import "fmt"

// table is a table of a node whose invariants can be checked.
type table interface {
	// Check returns the first broken invariant.
	Check() error
	// Changes counts the changes of what Check checks.
	Changes() uint64
}

// checker checks a table only after it has changed.
type checker struct {
	steps   uint64
	changes []uint64 // of each table when it was last checked
}

const (
	// checkAll is after how many steps all tables are checked, even if they have counted no
	// change. So a change that was not counted is found a little later.
	checkAll = 64
	// A table with more entries than largeTable is not checked after every change, which would be
	// most of a node's work. For every entriesPerChange entries beyond that, one more change may
	// go unchecked.
	largeTable       = 256
	entriesPerChange = 64
)

// mayWait returns how many changes of a table may go unchecked.
func mayWait(t table) uint64 {
	if sized, ok := t.(interface{ Len() int }); ok {
		return uint64(max(sized.Len()-largeTable, 0) / entriesPerChange)
	}
	return 0
}

func (n *Node) checkedTables() []table {
	return []table{n.tables.Map, n.tables.Leaves, mapLinks{n}, n.store, n.served, n.membership}
}

// Check returns the first broken invariant of the node's tables.
func (n *Node) Check() error {
	for _, t := range n.checkedTables() {
		if err := t.Check(); err != nil {
			return err
		}
	}
	return n.links.Check()
}

// checkStep panics on a broken invariant, which is a fault of this program and never of a peer. It
// checks the links after every step, since heartbeat changes their fields in place.
func (n *Node) checkStep() {
	c := &n.checker
	if c.changes == nil {
		c.changes = make([]uint64, len(n.checkedTables()))
	}
	c.steps++
	for i, t := range n.checkedTables() {
		changes := t.Changes()
		if c.steps > 1 && changes-c.changes[i] <= mayWait(t) && c.steps%checkAll != 0 {
			continue
		}
		c.changes[i] = changes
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

// mapLinks checks that every node in the neighbor map has a link.
type mapLinks struct{ n *Node }

// Changes counts the changes that can leave a neighbor without a link.
func (m mapLinks) Changes() uint64 { return m.n.tables.Map.Changes() + m.n.links.Closed() }

// Check returns an error if a neighbor has no link.
func (m mapLinks) Check() error {
	for _, nb := range m.n.tables.Map.All() {
		if !m.n.links.Linked(nb.ID) {
			return fmt.Errorf("node: %s is in the map without a link", nb.ID.Short())
		}
	}
	return nil
}
