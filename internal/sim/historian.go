package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/history"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// historian records publishes, withdrawals and lookup results in a history.Log, which is checked at
// the end of the run. A nil historian records nothing.
type historian struct {
	run *run
	log history.Log
	// tenures is keyed by object and server. of lists each server's tenures in order of their start.
	tenures map[[2]idspace.ID]*tenure
	of      map[*member][]*tenure
	// cut gives the side of each place in the latest partition, and healed is when that partition
	// ended.
	cut    func(place int) bool
	healed mono.Time
	// strict tolerates a wrong "absent" only just after a partition has healed; see asking.reached.
	strict bool
}

// tenure is the period during which a server serves an object.
type tenure struct {
	object, server idspace.ID
	ending         bool
	turn           int // incremented by each publish and end; invalidates a scheduled Gone
}

// meetTime is how long the two sides of a healed partition may take to find each other. Until then,
// an object that exists only on the other side may be reported absent.
const meetTime = 15 * time.Second

func newHistorian(r *run) *historian {
	return &historian{run: r, tenures: make(map[[2]idspace.ID]*tenure), of: make(map[*member][]*tenure)}
}

func (h *historian) tenure(o *object, by *member) *tenure {
	id := by.host.ID()
	t := h.tenures[[2]idspace.ID{o.guid, id}]
	if t == nil {
		t = &tenure{object: o.guid, server: id}
		h.tenures[[2]idspace.ID{o.guid, id}] = t
		h.of[by] = append(h.of[by], t)
	}
	return t
}

// begun records that a node has started to publish an object.
func (h *historian) begun(o *object, by *member) {
	if h == nil {
		return
	}
	t := h.tenure(o, by)
	t.ending = false
	t.turn++
	h.log.Begun(t.object, t.server)
}

// done records that a publish has succeeded.
func (h *historian) done(o *object, by *member) {
	if h == nil {
		return
	}
	if t := h.tenure(o, by); !t.ending {
		h.log.Done(t.object, t.server)
	}
}

// withdrawing records that a node has started to withdraw an object.
func (h *historian) withdrawing(o *object, by *member) {
	if h != nil {
		h.end(h.tenure(o, by))
	}
}

// withdrawn records that a withdrawal was acknowledged by the given number of roots. If all roots
// did so in a fault-free run, the server must not be returned from now on.
func (h *historian) withdrawn(o *object, by *member, roots int) {
	if h == nil {
		return
	}
	if t := h.tenure(o, by); t.ending && roots == h.run.cfg.Roots && h.run.cfg.quiet() {
		h.gone(t, 0)
	}
}

// stops ends all tenures of a node that is leaving or has crashed.
func (h *historian) stops(m *member) {
	if h == nil {
		return
	}
	for _, t := range h.of[m] {
		if !t.ending {
			h.end(t)
		}
	}
}

// end starts the grace period during which lookups may still return a server that no longer serves
// the object.
func (h *historian) end(t *tenure) {
	t.ending = true
	t.turn++
	h.log.Ending(t.object, t.server)
	h.gone(t, h.goneLate(t.server))
}

// goneLate returns how long lookups may return a server that no longer serves an object: the
// pointer TTL plus sweepDelay. This applies to crashed servers, and to withdrawals under loss or
// churn. In a fault-free run, an acknowledged withdrawal takes effect immediately.
func (h *historian) goneLate(server idspace.ID) time.Duration {
	sv := h.run.world.Host(server).Node().Pointers().Server(wire.ServerRefTo(server))
	return lease.PointerTTL(sv != nil && sv.SlowAfter > 0) + sweepDelay
}

// gone logs the end of t after the given delay, unless the object is published again first.
func (h *historian) gone(t *tenure, in time.Duration) {
	turn := t.turn
	h.run.world.After(in, func() {
		if t.turn == turn {
			h.log.Gone(t.object, t.server)
		}
	})
}

// partitioned and partitionHealed record the start and the end of a partition.
func (h *historian) partitioned(side func(place int) bool) {
	if h != nil {
		h.cut = side
	}
}

func (h *historian) partitionHealed() {
	if h != nil {
		h.healed = h.run.world.Now()
	}
}

// asking is a pending lookup whose result will be recorded in the history.
type asking struct {
	by     *historian
	object *object
	from   *member
	since  history.Stamp
	at     mono.Time
}

// asks records the start of a lookup. It returns nil if h is nil.
func (h *historian) asks(o *object, from *member) *asking {
	if h == nil {
		return nil
	}
	return &asking{h, o, from, h.log.Asked(), h.run.world.Now()}
}

// answered records the lookup's result.
func (a *asking) answered(o *env.Outcome) {
	if a == nil {
		return
	}
	told := func(what string) string {
		r := a.by.run
		return fmt.Sprintf("%v: %v, which has asked at %v, %s of %s", r.world.Now().Sub(r.began), a.from.host, a.at.Sub(r.began), what, a.object.guid.Short())
	}
	for _, found := range o.Replicas {
		a.by.log.Found(a.object.guid, found.Server, a.since, told("is told the server "+found.Server.Short()))
	}
	if o.Status == env.Absent {
		a.by.log.Absent(a.object.guid, a.since, a.reached, told("is told the absence"))
	}
}

// reached reports whether the requester should have been able to find the server throughout the
// lookup. The two must be connected, and any partition between them must have healed long enough
// ago. Unless the historian is strict, the server must also not have been disturbed recently.
func (a *asking) reached(server idspace.ID) bool {
	h := a.by
	host := h.run.world.Host(server)
	if host == nil || !h.run.world.Reachable(a.from.host, host) {
		return false
	}
	since := a.at.Add(-mergeTime)
	if h.strict {
		since = a.at.Add(-meetTime)
	}
	if h.cut != nil && since <= h.healed && h.cut(host.Place()) != h.cut(a.from.host.Place()) {
		return false
	}
	return h.strict || h.run.people.steady(of(host))
}

// searchUncounted makes a lookup that is recorded in the history but not in the statistics.
func (r *run) searchUncounted(o *object, from *member) {
	if r.history == nil {
		return
	}
	a := r.history.asks(o, from)
	r.ask(from, &callback{a.answered}, func(call env.Call) env.Local {
		return &env.LocateRequest{Call: call, GUID: o.guid, App: app, Limit: 4, Goal: locateMode(r.searched % 2).goal(), Deadline: r.world.Now().Add(deadline)}
	})
}

// quiet reports whether the scenario is free of loss, churn, stalls, processing delays and
// partitions.
func (c *Config) quiet() bool {
	calm := c.Loss+c.Nontransitive+c.Bandwidth+c.Stall.Share+c.Busy.Seconds() == 0
	return calm && c.SessionMedian+c.JoinEvery+c.LeaveEvery == 0 && c.ChurnTrace == "" &&
		len(c.Kill)+len(c.Join)+len(c.Leave)+len(c.Partition)+len(c.OneWay) == 0
}

// shuffles makes a random node start or stop serving a random object, and reschedules itself.
func (r *run) shuffles() {
	if !r.loading {
		return
	}
	r.world.After(r.cfg.ShuffleEvery, r.shuffles)
	m := r.anybody()
	if m == nil || len(r.objects) == 0 {
		return
	}
	o := r.objects[r.world.Rand().IntN(len(r.objects))]
	serves := o.living()
	switch {
	case r.world.Rand().IntN(r.cfg.Replicas*2) < len(serves):
		r.unpublish(o, serves[r.world.Rand().IntN(len(serves))].member)
	case !slices.ContainsFunc(serves, func(s server) bool { return s.member == m }):
		r.publish(o, m, nil)
	}
}

// checkHistory counts every invalid lookup result in the history as a violation.
func (a *auditor) checkHistory(h *historian) {
	for _, f := range h.log.Check() {
		a.counts[historic]++
		if a.counts[historic] <= textsPerOracle {
			a.texts = append(a.texts, fmt.Sprintf("%s: %s\n    again with: %s", historic, f.Text, a.run.cfg.Command))
		}
	}
}
