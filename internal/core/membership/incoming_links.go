package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// incomingLinks are the links that others open to a node that joins while others join too. The
// multicast that inserts it has each node that it reaches dial it. If it dialed them as well,
// each pair would have two connections and two handshakes, on machines that are busy just then.
// So it waits for their links until the multicast is over. A node that joins alone waits for
// nobody: both sides dial, and the faster one wins.
type incomingLinks struct {
	surrogate idspace.ID          // whose multicast makes others dial; zero if nobody is waited for
	opened    map[idspace.ID]bool // nodes that have opened a link
	expected  []idspace.ID        // candidates that have not called yet
}

// otherJoiners lists the joining nodes, other than joiner, that the multicast for joiner reaches
// and whose insertion by this node is not finished.
func (m *Member) otherJoiners(joiner idspace.ID) (ids []idspace.ID) {
	for id, i := range m.inserting { // sorted below
		if id != joiner && m.multicastReaches(id, joiner) && (i.stage != partDone || i.asSurrogate && i.result == nil) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, idspace.Compare)
	return ids[:min(len(ids), maxFillers)]
}

// multicastReaches reports whether the multicast that this node begins for a joining one reaches
// id.
func (m *Member) multicastReaches(id, joiner idspace.ID) bool {
	s := m.tables.Space
	return s.CommonPrefix(id, joiner) >= s.CommonPrefix(m.tables.Self, joiner)
}

// nameOtherJoiners tells a joining node that others join too.
func (m *Member) nameOtherJoiners(e env.Env, joiner idspace.ID) {
	var refs []byte
	for _, id := range m.otherJoiners(joiner) {
		refs = wire.AppendRef(refs, m.known.ref(id))
	}
	if len(refs) > 0 {
		e.SendDial(joiner, &wire.Row{Refs: refs})
	}
}

// noteOtherJoiners takes a Row for the surrogate's message that others join too. No other node
// has a reason to send a joining one a Row so early.
func (m *Member) noteOtherJoiners(from idspace.ID) {
	j := &m.join
	if m.tables.Phase == surrogate.Joining && !j.late && !j.inserted && (j.surrogate.IsZero() || j.surrogate == from) && !slices.Contains(j.insertedBy, from) {
		m.incoming.surrogate = from
	}
}

// expectsLinkFrom reports whether a candidate will dial this joining node, and remembers it until
// then.
func (m *Member) expectsLinkFrom(id idspace.ID) bool {
	c, s, self := &m.incoming, m.tables.Space, m.tables.Self
	if c.surrogate.IsZero() || c.opened[id] || s.CommonPrefix(self, id) < s.CommonPrefix(self, c.surrogate) {
		return false
	}
	if !slices.Contains(c.expected, id) {
		if len(c.expected) >= queueSize {
			return false
		}
		c.expected = append(c.expected, id)
	}
	return true
}

// noteLinkFrom notes that a node has opened a link to this one while it joins.
func (m *Member) noteLinkFrom(from idspace.ID) {
	c := &m.incoming
	if m.tables.Phase != surrogate.Joining || len(c.opened) >= queueSize {
		return
	}
	if c.opened == nil {
		c.opened = make(map[idspace.ID]bool)
	}
	c.opened[from] = true
	c.expected = slices.DeleteFunc(c.expected, func(id idspace.ID) bool { return id == from })
}

// expectLinksOf sets whose multicast makes others dial this node, if it waits for any; zero ends
// the waiting. The candidates expected so far are considered again, so that the gate gets those
// that will not dial.
func (m *Member) expectLinksOf(e env.Env, surrogate idspace.ID) {
	c := &m.incoming
	if c.surrogate.IsZero() {
		return
	}
	expected := c.expected
	c.surrogate, c.expected = surrogate, nil
	for _, id := range expected {
		m.consider(e, id)
	}
}
