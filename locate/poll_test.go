package locate_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// lastOutcome is an Env that keeps the last outcome.
type lastOutcome struct {
	env.Env
	last *env.Outcome
}

func (r *lastOutcome) Deliver(d env.Delivery) { r.last, _ = d.(*env.Outcome) }

// A poll has the same result whatever the caller knows, but fetches only the records that it lacks.
func TestPollFetchesOnlyNews(t *testing.T) {
	s := newHolder(t)
	e := &lastOutcome{Env: s.Env}
	var known []env.Replica
	moved, withdrawn, accused := holdings(3), holdings(3), holdings(3)
	moved[1].version, withdrawn[1].withdrawn, accused[1].suspect = 2, true, true
	for turn, c := range []struct {
		name                 string
		root                 []holding
		sent, found, suspect int
	}{
		{"first", holdings(2), 2, 2, 0},
		{"unchanged", holdings(2), 0, 2, 0},
		{"new server", holdings(3), 1, 3, 0},
		{"reported dead", accused, 0, 3, 1},
		{"alive again", holdings(3), 0, 3, 0},
		{"new record", moved, 1, 3, 0},
		{"withdrawn", withdrawn, 1, 2, 0},
		{"full", holdings(wire.MaxFound), wire.MaxFound - 2, wire.MaxFound, 0},
		{"still full", holdings(wire.MaxFound), 0, wire.MaxFound, 0},
		{"none", nil, 0, 0, 0},
	} {
		s.l.OnLocate(e, &env.LocateRequest{Call: 1, GUID: s.Object("x"), App: "app", Goal: env.GoalPoll, Known: known, Turn: uint(turn)})
		query := s.router.Begun(turn + 1)
		if s.router.Requests() != turn+1 || wire.ID(query.Key) != idspace.Hex.Salted(s.Object("x"), turn%roots, roots) {
			t.Fatalf("%s: want one query, to the next root", c.name)
		}
		reply := newHolder(t, c.root...).replyAsRoot(query, func(*wire.Locate) {})
		s.router.Reply(e, turn+1, &wire.Routed{Body: wire.Pack(reply)}, s.Env.ID("root"))
		known = e.last.Replicas
		suspect := slices.DeleteFunc(slices.Clone(known), func(r env.Replica) bool { return !r.Suspect })
		if len(reply.Replicas) != c.sent || len(known) != c.found || len(suspect) != c.suspect || e.last.Status == env.Absent {
			t.Errorf("%s: %d records sent, and the outcome is %+v", c.name, len(reply.Replicas), e.last)
		}
	}

	s.l.OnLocate(e, &env.LocateRequest{Call: 1, GUID: s.Object("x"), App: "app", Goal: env.GoalPoll})
	sent := s.router.Requests()
	e.last = nil
	s.Env.Advance(time.Minute, func(k env.TimerKey) { s.l.OnTimer(e, k) })
	if e.last.Status != env.Unknown || s.router.Requests() != sent {
		t.Errorf("a poll of a silent root ends as %v, after %d more queries", e.last.Status, s.router.Requests()-sent)
	}
}
