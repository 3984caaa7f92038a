package membership

import (
	"bytes"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// checkGeneration handles a peer's claim, in its Hello, to have a record of this node that is newer
// than the current one. The claim alone is not trusted, so this node requests that record. The host
// acts on it when it has verified the signature.
func (m *Member) checkGeneration(e env.Env, from idspace.ID, h *wire.Hello) {
	if m.known.find(m.tables.Self).stamp.Before(h.Known()) {
		e.Send(from, &wire.RecordRequest{Refs: wire.AppendRef(nil, wire.RefTo(m.tables.Self, h.KnownGeneration))})
	}
}

// note stores a node record whose signature the host has verified, and returns the node's ID. If
// the record replaces a neighbor's older record, the neighbor has restarted or changed its
// addresses, and note emits a NeighborChanged event.
func (m *Member) note(e env.Env, record *wire.SignedRecord) (idspace.ID, error) {
	if own := m.known.find(m.tables.Self); bytes.Equal(record.PublicKey, own.record.PublicKey) {
		return m.tables.Self, nil
	}
	before := m.known.renewals
	id, err := m.known.learn(record)
	if err != nil {
		return id, err
	}
	m.known.noteReported(e, id)
	if p := m.known.find(id); p != nil {
		m.sampler.offer(e, p)
	}
	if _, at := m.candidates.probing[id]; at {
		m.known.retain(id) // a seed is probed before its record is known
	}
	if m.neighbors.isReported(id) && m.known.renewals != before {
		e.Emit(&env.NeighborChanged{Peer: id, State: env.NeighborRenewed})
		if m.neighbors.has(id) {
			m.neighbors.reportUse(e, m.neighbors.useOf(id)) // a restarted neighbor must be told of the link again
		}
	}
	return id, nil
}
