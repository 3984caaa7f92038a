package placement_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// join adds a node and immediately connects it to all live nodes.
func (n *net) join(name string, rtt time.Duration) *host {
	h := n.add(name, 1)
	for _, o := range n.living() {
		if o != h {
			n.rtts[pair(h, o)] = rtt
			n.connect(o, h)
			n.connect(h, o)
		}
	}
	h.step(func() { h.placer.OnActivated(h) })
	return h
}

// oracle computes where each pointer must be stored, from global knowledge of the served objects
// and all routing tables.
type oracle struct {
	net   *net
	lines map[string]bool
}

func (o *oracle) expectCopy(at *host, from idspace.ID, copy wire.Copy, server *host, key pointers.Key, salt int) {
	s := server.served[key]
	state := pointers.Live
	if s.withdrawn {
		state = pointers.Withdrawn
	}
	o.lines[describe(o.net, at, from, copy, server.id, key, s.sequence, state, salt)] = true
}

func describe(n *net, at *host, from idspace.ID, copy wire.Copy, server idspace.ID, key pointers.Key,
	sequence pointers.Sequence, state pointers.State, salt int,
) string {
	return fmt.Sprintf("%s: %s of %s %v %v %s#%d from %s", at.name, n.names.Of(key.GUID), n.names.Of(server), sequence, state,
		copy.Name(), salt, n.names.Of(from))
}

// expectPath adds the expected copies of a pointer under one salt: on the path to the root, at the
// root's successors, and at the server's backups and near nodes.
func (o *oracle) expectPath(server *host, key pointers.Key, salt int) {
	target := o.net.space.Salted(key.GUID, salt, roots)
	from, at := server.id, server
	for {
		o.expectCopy(at, from, wire.Copy_COPY_PATH, server, key, salt)
		hop := at.tables.Course(target)
		if at == server {
			o.expectOffPath(server, key, salt, target)
		}
		if hop.To == at.id {
			for _, successor := range at.tables.Heirs(target, 2) {
				if successor == server.id {
					continue
				}
				o.expectCopy(o.net.host(successor), at.id, wire.Copy_COPY_HEIR, server, key, salt)
			}
			return
		}
		from, at = at.id, o.net.host(hop.To)
	}
}

func (o *oracle) expectOffPath(server *host, key pointers.Key, salt int, target idspace.ID) {
	if hop := server.tables.Course(target); hop.Rule == wire.Rule_RULE_SLOT {
		if slot := server.tables.Map.Slot(hop.Level, hop.Digit); len(slot) > 1 {
			for _, backup := range slot[1:min(len(slot), 1+backups)] {
				o.expectCopy(o.net.host(backup.ID), server.id, wire.Copy_COPY_BACKUP, server, key, salt)
			}
		}
	}
	if salt == 0 {
		for _, id := range router(server.tables, server.links).Near(target) {
			o.expectCopy(o.net.host(id), server.id, wire.Copy_COPY_NEAR, server, key, salt)
		}
	}
}

// expected returns the set of all expected copies, each described by one line.
func (n *net) expected() map[string]bool {
	o := &oracle{n, make(map[string]bool)}
	for _, h := range n.living() {
		for key := range h.served { // unordered: the results form a set
			for salt := range roots {
				o.expectPath(h, key, salt)
			}
		}
	}
	return o.lines
}

// lines returns one line for each copy that is stored at a live node.
func (n *net) lines() (lines []string) {
	for _, h := range n.living() {
		for p := range h.store.All() {
			for _, l := range p.PlacementList() {
				if b := l.CurrentBranch(); !b.Out {
					lines = append(lines, describe(n, h, b.Peer, b.Copy, p.Server.ID, p.Key(), p.Sequence(), p.State, l.Salt))
				}
			}
		}
	}
	return lines
}

// compare returns the differences between the stored and the expected copies, and the branches
// whose two ends have different digests.
func (n *net) compare() (differences []string) {
	expected := n.expected()
	for _, line := range n.lines() {
		if !expected[line] {
			differences = append(differences, "unexpected: "+line)
		}
		delete(expected, line)
	}
	for line := range expected { // unordered: sorted below
		differences = append(differences, "missing: "+line)
	}
	for _, h := range n.living() {
		differences = append(differences, n.compareBranches(h)...)
	}
	slices.Sort(differences)
	return differences
}

// compareBranches compares the digests at both ends of each outgoing branch of h.
func (n *net) compareBranches(h *host) (differences []string) {
	seen := make(map[*pointers.Server]bool)
	for p := range h.store.All() {
		sv := p.Server
		if seen[sv] {
			continue
		}
		seen[sv] = true
		for _, b := range sv.Branches() {
			if b.Out && !n.peerDigestMatches(h, sv, b) {
				differences = append(differences, fmt.Sprintf("ends of a %s branch of %s from %s to %s differ",
					b.Copy.Name(), n.names.Of(sv.ID), h.name, n.names.Of(b.Peer)))
			}
		}
	}
	return differences
}

func (n *net) peerDigestMatches(h *host, sv *pointers.Server, b *pointers.Branch) bool {
	there := n.host(b.Peer)
	if there == nil {
		return false
	}
	count, sum := b.Digest()
	other := there.store.Server(wire.ServerRefTo(sv.ID))
	if other == nil || other.Branch(h.id, b.Copy, false) == nil {
		return false
	}
	otherCount, otherSum := other.Branch(h.id, b.Copy, false).Digest()
	return count == otherCount && sum == otherSum
}

func TestPlacementMatchesOracle(t *testing.T) {
	n := newNet(t, idspace.Hex, 1)
	for i := range 5 {
		n.join(fmt.Sprintf("n%d", i), time.Duration(5+7*i)*time.Millisecond)
	}
	n.run(time.Second)
	for i := range 20 {
		n.hosts[i%5].publish(fmt.Sprintf("o%d", i), false)
	}
	n.run(2 * time.Minute)
	if missing := n.compare(); len(missing) > 0 {
		t.Fatalf("%d differences: %v", len(missing), missing)
	}
	if got := len(n.lines()); got < 20*roots {
		t.Fatalf("%d copies of 20 objects", got)
	}
}
