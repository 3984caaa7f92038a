package holecheck

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// OnWitness handles a neighbor's query whether any node exists in a hole, a range of IDs for which
// the requester knows no node. This node replies with the nodes that it knows in the range. If it
// knows none, and its leaf set does not prove the range empty, it forwards the query to a node
// closer to the range.
func (a *Checker) OnWitness(e env.Env, from idspace.ID, m *wire.Witness) {
	path := wire.IDs(m.Path)
	if len(path) == 0 || path[len(path)-1] != from || int(m.Digits) > a.tables.Space.Digits() {
		e.Emit(&env.Dropped{Why: "witness: path does not end at the sender", Peer: from})
		return
	}
	lo, hi := a.tables.Space.Arc(wire.ID(m.Hole), int(m.Digits))
	named := slices.DeleteFunc(a.tables.Within(lo, hi, wire.MaxNamed+1), func(id idspace.ID) bool { return id == path[0] })
	if len(named) == 0 && m.HopsLeft > 0 && len(path) < wire.MaxWitnesses && !a.tables.Leaves.Covered(lo, hi) {
		next, ok := a.tables.Nearest(lo, hi, path)
		if ok && idspace.Compare(surrogate.Away(next, lo, hi), surrogate.Away(a.tables.Self, lo, hi)) < 0 {
			e.Send(next, &wire.Witness{
				Call: m.Call, Hole: m.Hole, Digits: m.Digits, HopsLeft: m.HopsLeft - 1,
				Path: append(slices.Clone(m.Path), a.tables.Self[:]...),
			})
			return
		}
	}
	reply := &wire.WitnessReply{Call: m.Call, Path: m.Path}
	for _, id := range named[:min(len(named), wire.MaxNamed)] {
		if record := a.record(id); record != nil {
			reply.Named = append(reply.Named, record)
		}
	}
	sendBack(e, reply)
}

// sendBack sends a reply one hop back along the query's path.
func sendBack(e env.Env, m *wire.WitnessReply) {
	rest := len(m.Path) - idspace.Size
	e.Send(idspace.ID(m.Path[rest:]), &wire.WitnessReply{Call: m.Call, Path: m.Path[:rest], Named: m.Named})
}

// OnWitnessReply handles a witness's reply, which lists the nodes that the witness knows in a hole.
// If another node sent the query, the reply is forwarded towards that node. If this node sent the
// query, it asks package membership to probe the listed nodes.
func (a *Checker) OnWitnessReply(e env.Env, from idspace.ID, m *wire.WitnessReply) {
	if len(m.Path) > 0 {
		sendBack(e, m)
		return
	}
	at := slices.IndexFunc(a.checks, func(q *check) bool { return q.call == m.Call && q.awaits(from) })
	if at < 0 {
		return // the check has already finished or moved to another witness
	}
	q := a.checks[at]
	var records []*wire.SignedRecord
	for _, record := range m.Named {
		node, err := record.Node()
		if err != nil || !a.tables.Inside(q.hole, node.ID()) {
			e.Emit(&env.Dropped{Why: "witness: names somebody else", Peer: from})
			continue
		}
		// Skip nodes that are already in the neighbor map. A slot with entries counts as a hole only if
		// the request excludes those entries, so the check is looking for other nodes.
		if !a.tables.Map.Has(node.ID()) {
			q.pending, records = append(q.pending, node.ID()), append(records, record)
		}
	}
	if len(q.pending) == 0 {
		a.finish(e, q, empty)
		return
	}
	q.state = probing
	e.SetTimer(q.timer(), ProbeTimeout)
	for _, record := range records {
		e.Post(&env.HoleCandidate{Record: record})
	}
	q.wakeJoins(e)
}

// wakeJoins lets the waiting joins be judged again if a probe remains that one may not need.
func (q *check) wakeJoins(e env.Env) {
	if q.hasJoin && q.probesOnly(q.pending[0]) {
		e.Post(&env.Witnessed{})
	}
}

// OnJudged handles the probe result for a node that a witness listed. Once all listed nodes have
// been probed, the check finishes if any of them is alive. If all are dead, the witness is out of
// date and may have missed live nodes, so the next witness is queried.
func (a *Checker) OnJudged(e env.Env, j *env.HoleCandidateResult) {
	for _, q := range a.checks {
		at := slices.Index(q.pending, j.Peer)
		if q.state != probing || at < 0 {
			continue
		}
		q.pending = slices.Delete(q.pending, at, at+1)
		if j.Alive {
			q.live = append(q.live, j.Peer)
		}
		if !j.By.IsZero() {
			q.via = j.By
		}
		switch {
		case len(q.pending) > 0:
			q.wakeJoins(e)
		case !q.via.IsZero():
			a.finish(e, q, relayed)
		case len(q.live) > 0:
			a.finish(e, q, occupied)
		default:
			e.StopTimer(q.timer())
			a.query(e, q)
		}
	}
}
