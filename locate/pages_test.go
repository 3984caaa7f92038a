package locate_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// outcomeRecorder is an Env that keeps the last outcome.
type outcomeRecorder struct {
	env.Env
	outcome *env.Outcome
}

func (r *outcomeRecorder) Deliver(d env.Delivery) {
	if o, ok := d.(*env.Outcome); ok {
		r.outcome = o
	}
}

// TestPaging runs lookups against four model roots. Each is honest (h), ignores the cursor (o),
// has dropped servers (d), hides all servers (e), or never sends a page (s).
func TestPaging(t *testing.T) {
	for _, c := range []struct {
		roots          string
		servers, found int
		incomplete     bool
	}{
		{"hhhh", 0, 0, false}, {"hhhh", 1, 1, false}, {"hhhh", 15, 15, false}, {"hhhh", 16, 16, false},
		{"hhhh", 17, 17, false}, {"hhhh", 32, 32, false}, {"hhhh", 33, 33, false},
		{"hhoo", wire.MaxServers - 1, wire.MaxServers - 1, false}, {"hhoo", wire.MaxServers + 1, wire.MaxServers, true},
		{"oooo", 15, 15, false}, {"oooo", 17, 16, true},
		{"ehhh", 40, 40, false}, {"dhhh", 40, 40, false}, {"eddd", 40, 40, true}, {"ddhh", 40, 40, true},
		{"sshh", 40, 40, false}, {"ssss", 40, 16, true},
	} {
		for _, fresh := range []bool{false, true} {
			o := listAll(t, c.roots, c.servers, fresh)
			if o == nil {
				t.Errorf("%+v, fresh %v: no outcome", c, fresh)
			} else if len(o.Replicas) != c.found || o.Incomplete != c.incomplete {
				t.Errorf("%+v, fresh %v: found %d, incomplete %v", c, fresh, len(o.Replicas), o.Incomplete)
			}
		}
	}
}

// listAll runs one lookup of TestPaging for five seconds.
func listAll(t *testing.T, kinds string, servers int, fresh bool) *env.Outcome {
	s := newHarness(t)
	e := &outcomeRecorder{Env: s.Env}
	var ids []idspace.ID
	replicas := make(map[idspace.ID]*wire.FoundReplica)
	for i := range servers {
		name := fmt.Sprint("s", i)
		ids = append(ids, s.Env.ID(name))
		replicas[ids[i]] = s.found("x", name, time.Second, "")
	}
	slices.SortFunc(ids, idspace.Compare)
	s.l.OnLocate(e, &env.LocateRequest{Call: 1, GUID: s.Object("x"), App: "app", Goal: env.GoalEvery, Fresh: fresh})
	for n := 1; n <= s.router.Requests(); n++ {
		m, err := wire.Unpack(s.router.Begun(n).Body, new(wire.Locate))
		if err != nil {
			t.Fatal(err)
		}
		kind := kinds[m.Salt]
		if kind == 's' && m.After != nil {
			continue
		}
		reply := &wire.LocateReply{Root: kind != 'o', Overflow: kind == 'd'}
		for _, id := range ids {
			skipped := kind == 'e' || (kind != 'o' && slices.Compare(id[:], m.After) <= 0)
			if !skipped && len(reply.Replicas) < wire.MaxFound {
				reply.Replicas = append(reply.Replicas, replicas[id])
			}
		}
		s.router.Reply(e, n, &wire.Routed{Body: wire.Pack(reply)}, s.Env.ID("root"))
	}
	s.Env.Advance(5*time.Second, func(k env.TimerKey) { s.l.OnTimer(e, k) })
	return e.outcome
}
