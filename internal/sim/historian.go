package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/sim/history"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// historian records what happens to objects and what nodes are told about them, to be judged at the
// end. A nil historian records nothing.
type historian struct {
	run *run
	log history.Log
	// tenures is indexed by object and server. of lists the tenures of each server in the order in
	// which they began.
	tenures map[[2]idspace.ID]*tenure
	of      map[*member][]*tenure
	// cut gives the side of each place in the last partition, and mended says when it ended.
	cut    func(place int) bool
	mended mono.Time
	// strict allows no excuse for a wrong "absent", except that a partition has just ended; see
	// reached.
	strict bool
}

// tenure is the time in which a server serves an object, from its publish until it is gone.
type tenure struct {
	object, server idspace.ID
	ending         bool
	turn           int // how often it was published or began to end
}

// meetTime is how long the two sides of a partition may not know each other after it has ended.
// Until then, an object that is only on the other side is absent.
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

// begun: a node begins to publish an object.
func (h *historian) begun(o *object, by *member) {
	if h == nil {
		return
	}
	t := h.tenure(o, by)
	t.ending = false
	t.turn++
	h.log.Begun(t.object, t.server)
}

// done: the node has published it.
func (h *historian) done(o *object, by *member) {
	if h == nil {
		return
	}
	if t := h.tenure(o, by); !t.ending {
		h.log.Done(t.object, t.server)
	}
}

// withdrawing: a node begins to withdraw an object.
func (h *historian) withdrawing(o *object, by *member) {
	if h != nil {
		h.end(h.tenure(o, by))
	}
}

// withdrawn: this number of roots has acknowledged the withdrawal.
func (h *historian) withdrawn(o *object, by *member, roots int) {
	if h == nil {
		return
	}
	if t := h.tenure(o, by); t.ending && roots == h.run.cfg.Roots && h.run.cfg.quiet() {
		h.gone(t, 0)
	}
}

// stops: a node leaves or has crashed.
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

// end begins the time in which a server may still be found though it no longer serves the object.
func (h *historian) end(t *tenure) {
	t.ending = true
	t.turn++
	h.log.Ending(t.object, t.server)
	h.gone(t, h.goneLate(t.server))
}

// goneLate is how long an object may be found on a server that no longer serves it: the life of a
// pointer, and the delay with which a holder may forget it. It applies to crashed servers, and to
// withdrawals while messages are lost or nodes come and go. Otherwise nobody may be told of the
// server after the withdrawal.
func (h *historian) goneLate(server idspace.ID) time.Duration {
	sv := h.run.world.Host(server).Node().Pointers().Server(wire.ServerRefTo(server))
	return lease.PointerLife(sv != nil && sv.SlowAfter > 0) + sweep
}

// gone notes after some time that t has ended, unless the object has been published again by then.
func (h *historian) gone(t *tenure, in time.Duration) {
	turn := t.turn
	h.run.world.After(in, func() {
		if t.turn == turn {
			h.log.Gone(t.object, t.server)
		}
	})
}

// parts and mends mark the start and the end of a partition.
func (h *historian) parts(side func(place int) bool) {
	if h != nil {
		h.cut = side
	}
}

func (h *historian) mends() {
	if h != nil {
		h.mended = h.run.world.Now()
	}
}

// asking is a search that is under way.
type asking struct {
	by     *historian
	object *object
	from   *member
	since  history.Stamp
	at     mono.Time
}

// asks begins a search. It returns nil if nothing is recorded.
func (h *historian) asks(o *object, from *member) *asking {
	if h == nil {
		return nil
	}
	return &asking{h, o, from, h.log.Asked(), h.run.world.Now()}
}

// answered records the answer.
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

// reached reports whether the asking node could find the server all the time. The network must
// connect them, and a partition between them must have ended long enough ago. Unless everything is
// judged strictly, nobody may have had a reason lately to take the server for dead.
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
	if h.cut != nil && since <= h.mended && h.cut(host.Place()) != h.cut(a.from.host.Place()) {
		return false
	}
	return h.strict || h.run.people.steady(of(host))
}

// glance is a search that the statistics do not count.
type glance struct{ *asking }

func (glance) arrived(*member)        {}
func (g glance) ended(o *env.Outcome) { g.answered(o) }
func (r *run) glance(o *object, from *member) {
	if r.history == nil {
		return
	}
	g := glance{r.history.asks(o, from)}
	r.ask(from, g, func(call env.Call) env.Local {
		return &env.LocateRequest{Call: call, GUID: o.guid, App: app, Limit: 4, First: r.searched%2 == 0, Deadline: r.world.Now().Add(deadline)}
	})
}

// quiet reports whether no message is lost and no node comes, goes, stalls, is busy or is cut off.
func (c *Config) quiet() bool {
	calm := c.Loss+c.Nontransitive+c.Bandwidth+c.Stall.Share+c.Busy.Seconds() == 0
	return calm && c.SessionMedian+c.JoinEvery+c.LeaveEvery == 0 && c.ChurnTrace == "" &&
		len(c.Kill)+len(c.Join)+len(c.Leave)+len(c.Partition)+len(c.OneWay) == 0
}

// shuffles has nodes begin or cease to serve one of the objects, again and again.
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

// judge counts what is wrong in the history.
func (a *auditor) judge(h *historian) {
	for _, f := range h.log.Check() {
		if a.counts[historic]++; a.counts[historic] <= textsPerOracle {
			a.texts = append(a.texts, fmt.Sprintf("%s: %s\n    again with: %s", historic, f.Text, a.run.cfg.Command))
		}
	}
}
