package holecheck

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// OnWitness takes a neighbor's question about a hole, and names the nodes that live there. If this
// node knows none, and cannot be sure that there is none, it asks a node that is nearer to the
// hole.
func (a *Asker) OnWitness(e env.Env, from idspace.ID, m *wire.Witness) {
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

// sendBack sends a reply to the last node of its path.
func sendBack(e env.Env, m *wire.WitnessReply) {
	rest := len(m.Path) - idspace.Size
	e.Send(idspace.ID(m.Path[rest:]), &wire.WitnessReply{Call: m.Call, Path: m.Path[:rest], Named: m.Named})
}

// OnWitnessReply sends an answer on to the node that has asked. If that is this one, the nodes
// that the answer names go to the gate.
func (a *Asker) OnWitnessReply(e env.Env, from idspace.ID, m *wire.WitnessReply) {
	if len(m.Path) > 0 {
		sendBack(e, m)
		return
	}
	at := slices.IndexFunc(a.questions, func(q *question) bool { return q.state == asking && q.call == m.Call })
	if at < 0 || a.questions[at].asked[len(a.questions[at].asked)-1] != from {
		return // it comes too late
	}
	q := a.questions[at]
	var records []*wire.SignedRecord
	for _, record := range m.Named {
		node, err := record.Node()
		if err != nil || !a.tables.Inside(q.hole, node.ID()) {
			e.Emit(&env.Dropped{Why: "witness: names somebody else", Peer: from})
			continue
		}
		// A node in the map is excluded from the request: the question was which others live there.
		if !a.tables.Map.Has(node.ID()) {
			q.named, records = append(q.named, node.ID()), append(records, record)
		}
	}
	if len(q.named) == 0 {
		a.end(e, q, empty)
		return
	}
	q.state = judging
	e.SetTimer(q.timer(), a.cfg.Judging)
	for _, record := range records {
		e.Post(&env.Named{Record: record})
	}
}

// OnJudged takes the gate's verdict on a node that a witness has named. When all are judged, the
// question ends if one of them lives. Otherwise the next witness is asked: one that names only
// dead nodes does not know whether others live there.
func (a *Asker) OnJudged(e env.Env, j *env.Judged) {
	for _, q := range a.questions {
		at := slices.Index(q.named, j.Peer)
		if q.state != judging || at < 0 {
			continue
		}
		q.named = slices.Delete(q.named, at, at+1)
		if j.Alive {
			q.live = append(q.live, j.Peer)
		}
		if !j.By.IsZero() {
			q.via = relay{j.Peer, j.By}
		}
		switch {
		case len(q.named) > 0:
		case !q.via.by.IsZero():
			a.end(e, q, relayed)
		case len(q.live) > 0:
			a.end(e, q, taken)
		default:
			e.StopTimer(q.timer())
			a.ask(e, q)
		}
	}
}
