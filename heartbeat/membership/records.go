package membership

import (
	"bytes"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// note stores a node record whose signature the host has verified, and returns the node's ID. If
// the record replaces a neighbor's older record, the neighbor has restarted or changed its
// addresses, and note emits a NeighborChanged event.
func (q *probeQueue) note(e env.Env, record *wire.SignedRecord) (idspace.ID, error) {
	if own := q.known.find(q.tables.Self); bytes.Equal(record.PublicKey, own.record.PublicKey) {
		return q.tables.Self, nil
	}
	before := q.known.renewals
	id, err := q.known.learn(record)
	if err != nil {
		return id, err
	}
	q.known.noteReported(e, id)
	if p := q.known.find(id); p != nil {
		q.sampler.offer(e, p)
	}
	if q.isProbing(id) {
		q.known.retain(id) // a seed is probed before its record is known
	}
	if q.neighbors.isReported(id) && q.known.renewals != before {
		e.Emit(&env.NeighborChanged{Peer: id, State: env.NeighborRenewed})
		switch {
		case !q.tables.Has(id):
		case q.known.find(id).client: // Its Leave was lost. As this node's client, it would never time out.
			e.Post(&env.Down{Peer: id, Why: env.Unlinked})
		default:
			q.neighbors.reportUse(e, q.neighbors.useOf(id)) // a restarted neighbor must be told of the link again
		}
	}
	return id, nil
}

func (q *probeQueue) learn(e env.Env, records []*wire.SignedRecord) { q.learnAt(e, records, nil) }

// learnAt stores node records and their network coordinates. It then probes the nodes that could
// enter the tables, best first.
func (q *probeQueue) learnAt(e env.Env, records []*wire.SignedRecord, coords []byte) {
	candidates := make([]*knownNode, 0, len(records))
	for i, record := range records {
		id, err := q.note(e, record)
		if err != nil {
			e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
			continue
		}
		p := q.known.find(id)
		q.known.noteReportedCoord(e, p, wire.CoordAt(coords, i))
		candidates = append(candidates, p)
	}
	q.rank(e, candidates)
	for _, p := range candidates {
		q.consider(e, p.id)
	}
}

// OnRecords stores node records received from a peer, and probes the nodes that could enter the
// tables. The host has already verified the signatures.
func (m *Member) OnRecords(e env.Env, from idspace.ID, r *wire.Records) {
	m.candidates.learnAt(e, r.Records, r.Coords)
}

// OnRecordRequest replies with the requested node records that this node has cached.
func (m *Member) OnRecordRequest(e env.Env, from idspace.ID, q *wire.RecordRequest) {
	count := wire.CountRefs(q.Refs)
	records := make([]*wire.SignedRecord, 0, count)
	coords := make([]byte, 0, count*wire.CoordSize)
	var all recordBudget
	for _, r := range wire.Refs(q.Refs) {
		if p := m.known.resolve(r); p != nil && !slices.Contains(records, p.record) && all.add(p.record) {
			records = append(records, p.record)
			coords = m.candidates.appendCoord(coords, p.id)
		}
	}
	e.Send(from, &wire.Records{Records: records, Coords: coords})
}

// OnHello handles the first message on a new link. The peer omits its record if it knows that this
// node already has the record.
func (m *Member) OnHello(e env.Env, from idspace.ID, h *wire.Hello) {
	m.known.clearGone(from, e.Now()) // opening a link proves the peer alive
	m.known.noteReported(e, from)
	m.incoming.noteLinkFrom(from)
	m.checkGeneration(e, from, h)
	if h.Record != nil {
		m.candidates.learn(e, []*wire.SignedRecord{h.Record})
	} else {
		m.candidates.consider(e, from)
	}
}

// checkGeneration handles a peer's claim, in its Hello, to have a record of this node that is newer
// than the current one. The claim alone is not trusted, so this node requests that record. The host
// acts on it when it has verified the signature.
func (m *Member) checkGeneration(e env.Env, from idspace.ID, h *wire.Hello) {
	if m.known.find(m.tables.Self).stamp.Before(h.Known()) {
		e.Send(from, &wire.RecordRequest{Refs: wire.AppendRef(nil, wire.RefTo(m.tables.Self, h.KnownGeneration))})
	}
}
