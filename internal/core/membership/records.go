package membership

import (
	"bytes"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// noteSelf takes a record that this node has signed itself. If its generation is higher, it is
// from a former run, when the clock was ahead. As long as others hold that record, they take this
// node for the former one and cannot let it join.
func (m *Member) noteSelf(e env.Env, record *wire.SignedRecord, own wire.Stamp) (idspace.ID, error) {
	node, err := record.Node()
	if err != nil {
		return idspace.ID{}, err
	}
	if node.Generation > own.Generation {
		e.Emit(&env.Outlived{Generation: node.Generation})
	}
	return m.tables.Self, nil
}

// checkGeneration asks a peer for its record of this node, if the peer claims a higher generation
// than the present one. Only the record counts, because nobody else can have signed it.
func (m *Member) checkGeneration(e env.Env, from idspace.ID, h *wire.Hello) {
	if own := m.known.find(m.tables.Self).stamp.Generation; h.KnownGeneration > own {
		e.Send(from, &wire.RecordRequest{Refs: wire.AppendRef(nil, wire.RefTo(m.tables.Self, h.KnownGeneration))})
	}
}

// note takes a record that the host has verified, and returns the node's ID. It tells observers
// if a neighbor's record is newer than the last one: the neighbor has been started again, or its
// addresses have changed.
func (m *Member) note(e env.Env, record *wire.SignedRecord) (idspace.ID, error) {
	if own := m.known.find(m.tables.Self); bytes.Equal(record.PublicKey, own.record.PublicKey) {
		return m.noteSelf(e, record, own.stamp)
	}
	before := m.known.renewals
	id, err := m.known.learn(record)
	if err != nil {
		return id, err
	}
	m.noteNamed(e, id)
	if p := m.known.find(id); p != nil {
		m.draw(e, p)
	}
	if _, at := m.gate.probing[id]; at {
		m.known.retain(id) // a seed is at the gate before its record is known
	}
	if m.isNeighbor(id) && m.known.renewals != before {
		e.Emit(&env.NeighborChanged{Peer: id, State: env.NeighborRenewed})
		if m.inTable(id) {
			m.tellHeartbeat(e, m.useOf(id)) // a node that was started again must hear who points at it
		}
	}
	return id, nil
}
