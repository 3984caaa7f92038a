package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// incomingLinks avoids duplicate connections during concurrent joins.
//
// Every recipient of the insertion multicast dials the joiner. If the joiner dialed them too, each
// pair would do two handshakes while the hosts are already busy. So if other nodes are joining as
// well, the joiner waits to be dialed until the multicast ends. A node that joins alone does not
// wait: both sides dial, and the first connection wins.
type incomingLinks struct {
	surrogate idspace.ID          // initiator of the multicast; zero if this node is not waiting
	opened    map[idspace.ID]bool // nodes that have opened a link to this node
	expected  []idspace.ID        // candidates that are expected to dial but have not yet
}

// otherJoiners returns the other nodes that this node is still inserting and that the multicast for
// joiner will reach.
func (m *Member) otherJoiners(joiner idspace.ID) (ids []idspace.ID) {
	for id, i := range m.inserting { // the result is sorted below
		if id != joiner && m.multicastReaches(id, joiner) && (i.stage != partDone || i.asSurrogate && i.result == nil) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, idspace.Compare)
	return ids[:min(len(ids), maxFillers)]
}

// multicastReaches reports whether id is a recipient of the multicast that this node would start
// for joiner.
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
		e.SendDial(joiner, &wire.Row{Refs: refs})
	}
}

// noteOtherJoiners interprets an early Row message as the surrogate's notice of concurrent joins.
// No other node has a reason to send a Row to a joiner at this stage.
func (m *Member) noteOtherJoiners(from idspace.ID) {
	j := &m.join
	if m.tables.Phase == surrogate.Joining && !j.late && !j.inserted && (j.surrogate.IsZero() || j.surrogate == from) && !slices.Contains(j.insertedBy, from) {
		m.incoming.surrogate = from
	}
}

// expectsLinkFrom reports whether candidate id is expected to dial this joining node. If so, it
// records the candidate for expectLinksOf to reconsider.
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

// expectLinksOf updates which surrogate's multicast this node expects incoming links from. A zero
// ID ends the wait. The expected candidates are then reconsidered, so that this node probes the
// ones that will not dial it. expectLinksOf does nothing if this node is not waiting.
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
