package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// incomingLinks is the state with which a joining node avoids duplicate connections.
//
// A multicast announces the joining node, and every recipient dials it. If the joining node dialed
// the recipients too, each pair would do two handshakes, which is costly when many nodes join at
// once. During concurrent joins, a node therefore waits to be dialed until the multicast ends. A
// node that joins alone does not wait: both sides dial, and the first connection wins.
type incomingLinks struct {
	surrogate idspace.ID          // initiator of the multicast; zero if this node is not waiting
	opened    map[idspace.ID]bool // nodes that have opened a link to this node
	expected  []idspace.ID        // nodes that should dial this node but have not yet
}

// otherJoiners returns the nodes that are joining at the same time as joiner, as far as this node
// takes part in their insertion. It includes only nodes that will receive the multicast that
// announces joiner.
func (m *Member) otherJoiners(joiner idspace.ID) (ids []idspace.ID) {
	for id, i := range m.inserting { // the result is sorted below
		if id != joiner && m.multicastReaches(id, joiner) && (i.stage != partDone || i.asSurrogate && i.result == nil) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, idspace.Compare)
	return ids[:min(len(ids), maxFillers)]
}

// multicastReaches reports whether node id would receive the multicast if this node announced the
// joining node joiner.
func (m *Member) multicastReaches(id, joiner idspace.ID) bool {
	s := m.tables.Space
	return s.CommonPrefix(id, joiner) >= s.CommonPrefix(m.tables.Self, joiner)
}

// reportOtherJoiners sends joiner the references of the nodes that are joining concurrently.
func (m *Member) reportOtherJoiners(e env.Env, joiner idspace.ID) {
	var refs []byte
	for _, id := range m.otherJoiners(joiner) {
		refs = wire.AppendRef(refs, m.known.ref(id))
	}
	if len(refs) > 0 {
		e.SendDial(joiner, &wire.Row{Refs: refs}, env.Required)
	}
}

// noteOtherJoiners is called for every Row message. A Row that arrives early in this node's join is
// the surrogate's notice that other nodes are joining too; no other node has a reason to send one
// then. This node then waits to be dialed instead of dialing (see incomingLinks).
func (m *Member) noteOtherJoiners(from idspace.ID) {
	j := &m.join
	if m.tables.Phase == surrogate.Joining && !j.late && !j.inserted && (j.surrogate.IsZero() || j.surrogate == from) && !slices.Contains(j.insertedBy, from) {
		m.incoming.surrogate = from
	}
}

// expectsLinkFrom reports whether node id is expected to dial this joining node, so that this node
// need not dial it. If so, id is remembered, and expectLinksOf probes it later if it has not
// dialed.
func (m *Member) expectsLinkFrom(id idspace.ID) bool {
	c, s, self := &m.incoming, m.tables.Space, m.tables.Self
	if c.surrogate.IsZero() || c.opened[id] || s.CommonPrefix(self, id) < s.CommonPrefix(self, c.surrogate) {
		return false
	}
	if !slices.Contains(c.expected, id) {
		if len(c.expected) >= maxQueued {
			return false
		}
		c.expected = append(c.expected, id)
	}
	return true
}

// noteLinkFrom records that a peer has opened a link to this node during the join.
func (m *Member) noteLinkFrom(from idspace.ID) {
	c := &m.incoming
	if m.tables.Phase != surrogate.Joining || len(c.opened) >= maxQueued {
		return
	}
	if c.opened == nil {
		c.opened = make(map[idspace.ID]bool)
	}
	c.opened[from] = true
	c.expected = slices.DeleteFunc(c.expected, func(id idspace.ID) bool { return id == from })
}

// expectLinksOf makes this joining node wait to be dialed by the recipients of the given
// surrogate's multicast, rather than those of an earlier surrogate's. A zero ID ends the wait.
// Nodes that are no longer expected to dial are probed instead. expectLinksOf does nothing unless
// this node is already waiting.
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
