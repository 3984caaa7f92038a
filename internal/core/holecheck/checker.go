package holecheck

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Asker is the machine: it asks witnesses, and is one for others. It is not safe for concurrent
// use.
type Asker struct {
	cfg       Config
	tables    *surrogate.Tables
	record    func(idspace.ID) *wire.SignedRecord
	reaches   func(idspace.ID) idspace.ID
	questions []*question // one per hole, the oldest first
	holes     []surrogate.Hole
}

// question is what is known of one hole.
type question struct {
	hole  surrogate.Hole
	state state
	until mono.Time     // when the answer expires
	call  uint64        // of the message to the latest witness
	asked []idspace.ID  // the witnesses so far, the latest last
	named []idspace.ID  // nodes in the hole that the gate has not judged yet
	live  []idspace.ID  // nodes in the hole that live
	via   relay         // for one of them that this node does not reach; zero if there is none
	span  time.Duration // how long the hole was last believed to be empty
}

// relay is a node that this one does not reach, and one that does.
type relay struct{ id, by idspace.ID }

// state is what is known of a hole. From empty on the question is answered, until it expires.
type state uint8

const (
	asking  state = iota // a witness was asked
	judging              // the gate is judging the nodes that it has named
	empty                // no node lives there
	silent               // no witness could tell
	taken                // a node lives there that is no neighbor
	relayed              // a node lives there that another one reaches, and this one does not
)

var _ routing.Guard = (*Asker)(nil)

// New returns an Asker over the given tables. record returns the record of a node, nil if it is
// not known. reaches returns a neighbor that reaches a node of tables.Away, zero if there is none.
// cfg must be valid.
func New(cfg Config, tables *surrogate.Tables, record func(idspace.ID) *wire.SignedRecord, reaches func(idspace.ID) idspace.ID) *Asker {
	return &Asker{cfg: cfg, tables: tables, record: record, reaches: reaches}
}

// Judge implements routing.Guard.
func (a *Asker) Judge(e env.Env, key idspace.ID, excluded []idspace.ID) (worst routing.Holes, by idspace.ID) {
	a.holes = a.tables.Holes(a.holes[:0], key, excluded)
	for _, h := range a.holes {
		found := a.judge(e, h)
		if found == routing.HolesRelayed || found == routing.HolesUnknown {
			q := a.about(h)
			if q.hasOnly(excluded) {
				continue
			}
			if q != nil && by.IsZero() { // the first hole is the closest to the key
				by = q.via.by
			}
		}
		worst = max(worst, found)
	}
	return worst, by
}

// judge returns what is known of one hole, and asks about it if nothing is.
func (a *Asker) judge(e env.Env, h surrogate.Hole) routing.Holes {
	q := a.about(h)
	if q == nil {
		if len(a.questions) >= a.cfg.Holes && !a.forgetOldest() {
			return routing.HolesUnknown
		}
		q = &question{hole: h, state: silent}
		a.questions = append(a.questions, q)
	}
	if q.state >= empty && !e.Now().Before(q.until) {
		q.asked, q.live, q.via = nil, nil, relay{}
		a.ask(e, q)
	}
	switch q.state {
	case asking, judging:
		return routing.HolesAsked
	case empty:
		return routing.HolesEmpty
	case relayed:
		return routing.HolesRelayed
	}
	return routing.HolesUnknown
}

// hasOnly reports whether all nodes in the hole are excluded from a request. Then the hole is
// empty for it: it asks who else lives there, and the witness has named no others. But if the
// witness has named as many as it may, there can be more.
func (q *question) hasOnly(excluded []idspace.ID) bool {
	other := func(id idspace.ID) bool { return !slices.Contains(excluded, id) }
	return q != nil && q.state >= taken && len(q.live) < wire.MaxNamed && !slices.ContainsFunc(q.live, other)
}

// about returns the question about a hole, nil if there is none.
func (a *Asker) about(h surrogate.Hole) *question {
	for _, q := range a.questions {
		if q.hole == h {
			return q
		}
	}
	return nil
}

// forgetOldest drops the oldest question that is not under way, if there is one.
func (a *Asker) forgetOldest() bool {
	at := slices.IndexFunc(a.questions, func(q *question) bool { return q.state >= empty })
	if at >= 0 {
		a.questions = slices.Delete(a.questions, at, at+1)
	}
	return at >= 0
}

const (
	timerQuestion uint8 = iota // question N is overdue
	never               = mono.Time(math.MaxInt64)
)

// nextWitness returns a witness that was not asked yet. A node that reaches one in the hole which
// this node does not reach comes first: others may not reach it either. Then comes the node
// nearest to the hole.
func (a *Asker) nextWitness(q *question, lo, hi idspace.ID) (idspace.ID, bool) {
	for _, id := range a.tables.Away {
		if by := a.reaches(id); a.tables.Inside(q.hole, id) && !by.IsZero() && !slices.Contains(q.asked, by) {
			return by, true
		}
	}
	return a.tables.Nearest(lo, hi, q.asked)
}

// ask sends a question to the next witness, or ends it if there is none.
func (a *Asker) ask(e env.Env, q *question) {
	lo, hi := a.tables.Arc(q.hole)
	to, ok := a.nextWitness(q, lo, hi)
	switch {
	case len(q.asked) == a.cfg.Witnesses, !ok && len(q.asked) > 0:
		a.end(e, q, silent)
	case !ok: // no node is known that could be asked
		a.end(e, q, empty)
	default:
		q.state, q.until, q.call = asking, never, e.Rand().Uint64()
		q.asked = append(q.asked, to)
		e.Send(to, &wire.Witness{
			Call: q.call, Hole: lo[:], Digits: uint32(q.hole.Level + 1), HopsLeft: wire.MaxWitnesses - 1,
			Path: a.tables.Self[:],
		})
		e.SetTimer(q.timer(), a.cfg.Patience)
	}
}

func (q *question) timer() env.TimerKey {
	return env.TimerKey{Machine: env.Witness, What: timerQuestion, N: q.call}
}

// end notes the answer to a question, and makes the router look again at requests that wait for
// it.
func (a *Asker) end(e env.Env, q *question, s state) {
	e.StopTimer(q.timer())
	q.state, q.named = s, nil
	life := a.cfg.Again
	switch s {
	case empty:
		q.span = min(max(2*q.span, a.cfg.Empty), a.cfg.Longest)
		life = q.span
	case relayed:
		life = a.cfg.Relayed
	}
	q.until = e.Now().Add(life)
	e.Post(&env.Witnessed{})
}

// OnTimer is called when a timer of this machine is due.
func (a *Asker) OnTimer(e env.Env, k env.TimerKey) {
	for _, q := range a.questions {
		switch {
		case q.call != k.N:
		case q.state == asking:
			a.ask(e, q)
		case q.state == judging:
			a.end(e, q, silent)
		}
	}
}

// OnChanged takes changes of the tables. Answers about holes at the same levels expire sooner or
// at once. If a witness has gone, the next one is asked.
func (a *Asker) OnChanged(e env.Env, c *env.Changed) {
	for _, id := range c.Added {
		a.changed(e, id)
	}
	for _, id := range c.Removed {
		a.changed(e, id)
		for _, q := range a.questions {
			switch {
			case q.state == asking && q.asked[len(q.asked)-1] == id:
				e.StopTimer(q.timer())
				a.ask(e, q)
			case q.state == relayed && q.via.by == id:
				q.until = e.Now()
			}
		}
	}
}

// changed forgets what is known of the slot of a node that has come or gone. Other holes of that
// level are believed to be empty for Config.Empty at most.
func (a *Asker) changed(e env.Env, id idspace.ID) {
	level := a.tables.Space.CommonPrefix(a.tables.Self, id)
	a.questions = slices.DeleteFunc(a.questions, func(q *question) bool {
		if q.hole.Level != level {
			return false
		}
		if q.state == empty {
			q.span, q.until = 0, min(q.until, e.Now().Add(a.cfg.Empty))
		}
		if !a.tables.Inside(q.hole, id) {
			return false
		}
		e.StopTimer(q.timer())
		e.Post(&env.Witnessed{})
		return true
	})
}

// OnOutOfReach forgets what is known of the slot of a node that this one cannot reach: it was found
// empty before the node came.
func (a *Asker) OnOutOfReach(e env.Env, x *env.OutOfReach) { a.changed(e, x.Peer) }

// OnStrangers forgets which holes are empty: another overlay was met, and its nodes may live
// there.
func (a *Asker) OnStrangers() {
	a.questions = slices.DeleteFunc(a.questions, func(q *question) bool { return q.state == empty })
}
