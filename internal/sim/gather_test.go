package sim

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// census is the response of one node, or the merged responses of many.
type census struct {
	Numbers aggregate.Numbers `json:"numbers"`
	Top     aggregate.Top     `json:"top"`
	Sample  aggregate.Sample  `json:"sample"`
}

func (c census) Merge(o census) (both census, err error) {
	if both.Numbers, err = c.Numbers.Merge(o.Numbers); err != nil {
		return both, err
	}
	if both.Top, err = c.Top.Merge(o.Top); err != nil {
		return both, err
	}
	both.Sample, err = c.Sample.Merge(o.Sample)
	return both, err
}

// load is the value that a node reports: an arbitrary number derived from its place.
func load(h *world.Host) float64 { return float64(h.Place()*7919%10_007) + 0.5 }

// census installs a handler on all nodes that responds to queries and merges responses. A response
// includes a random sample of at most sampled nodes.
func (r *run) census(t *testing.T, sampled int) {
	random := rand.New(rand.NewPCG(1, 1))
	r.world.Hooks.Upcall = func(h *world.Host, u *env.Upcall) *env.HandlerReply {
		answer, err := aggregate.Answer(census{
			aggregate.Number(load(h)), aggregate.Ranked(10, h.ID().Short(), load(h)),
			aggregate.Sample{Most: sampled, Drawn: []aggregate.Drawn{{Number: random.Uint64(), Value: h.ID().Short()}}},
		})
		if u.Merge != nil {
			answer, err = mergeAll(u.Merge)
		}
		if err != nil {
			t.Error(err)
		}
		return &env.HandlerReply{Payload: answer}
	}
}

func mergeAll(answers [][]byte) (all []byte, err error) {
	for i, a := range answers {
		if i == 0 {
			all = a
		} else if all, err = (aggregate.Merger[census]{}).Merge(all, a); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// askAll queries all nodes, and returns the merged result and the time taken. The outcome is nil if
// the requester crashes.
func (r *run) askAll(t *testing.T, from *member) (o *env.Outcome, all census, took time.Duration) {
	t.Helper()
	r.world.Hooks.Outcome = func(_ *world.Host, got *env.Outcome) {
		if got.Call == 1 {
			o = got
		}
	}
	began := r.world.Now()
	from.host.Request(&env.MulticastRequest{Call: 1, App: app, Question: true})
	for o == nil && r.world.Now().Sub(began) < 11*time.Second {
		r.world.Run(10 * time.Millisecond)
	}
	if o == nil && !from.host.Down() {
		t.Fatal("no outcome")
	} else if o == nil {
		return nil, all, 0
	}
	merged, err := mergeAll(o.Answers)
	if err == nil {
		all, err = aggregate.Read[census](merged)
	}
	if err != nil {
		t.Fatal(err)
	}
	return o, all, r.world.Now().Sub(began)
}

func (r *run) truth() (all census) {
	for _, m := range r.people.active {
		all, _ = all.Merge(census{Numbers: aggregate.Number(load(m.host)), Top: aggregate.Ranked(10, m.host.ID().Short(), load(m.host))})
	}
	return all
}

// TestGatherIsExactWithoutChurn queries a count, a sum and the ten largest values.
func TestGatherIsExactWithoutChurn(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(100, 300, 1000))
	c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0, 0
	r := started(t, c)
	r.census(t, sizetest.Of(20, 20, 200))
	truth := r.truth()
	var times []time.Duration
	before := r.kinds.kinds[wire.KindMulticast]
	const questions = 20
	for range questions {
		_, all, took := r.askAll(t, r.people.random())
		times = append(times, took)
		if all.Numbers != truth.Numbers || !slices.Equal(all.Top.Items, truth.Top.Items) {
			t.Errorf("%+v, want %+v", all, truth)
		}
	}
	slices.Sort(times)
	requests := float64(r.kinds.kinds[wire.KindMulticast].minus(before).messages) / questions / float64(c.Nodes)
	t.Logf("%d nodes: %.2f requests for each, the slowest of %d questions took %v", c.Nodes, requests, questions, times[questions-1])
	if requests > 1.1 || times[questions-1] > 2*time.Second {
		t.Errorf("%.2f requests for each node; %v", requests, times)
	}
}
