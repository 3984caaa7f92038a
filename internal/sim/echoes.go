package sim

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Echoes is the workload of internal/test/p2ptest/churntest. Each member serves objects of its own,
// and repeatedly finds the server of another object, connects to it and waits for an echo. Only the
// traffic of these calls is reported. The zero value disables them.
type Echoes struct {
	Objects  int           // per member
	Interval time.Duration // mean time between the calls of a member
}

// startEchoes has a member publish its objects, and begin its calls.
func (r *run) startEchoes(m *member) {
	if r.cfg.Echoes.Interval <= 0 {
		return
	}
	r.world.After(0, func() {
		for range r.cfg.Echoes.Objects {
			o := &object{guid: r.guid()}
			r.publish(o, m, func(out *env.Outcome) {
				if out.Status == env.OK {
					m.served = append(m.served, o)
				}
			})
		}
		r.echoes(m)
	})
}

// echoes has m call a random other member, and reschedules itself.
func (r *run) echoes(m *member) {
	if !r.loading || m.host.Down() {
		return
	}
	random := r.world.Rand()
	r.world.After(time.Duration(random.ExpFloat64()*float64(r.cfg.Echoes.Interval)), func() { r.echoes(m) })
	server := r.people.random()
	if server == nil || server == m || len(server.served) == 0 {
		return
	}
	o := server.served[random.IntN(len(server.served))]
	echo := func(out *env.Outcome) {
		if out.Status == env.OK {
			r.world.ChargeEcho(m.host, server.host)
		}
	}
	r.ask(m, &callback{echo}, func(call env.Call) env.Local {
		return &env.LocateRequest{ // as in Routing.FindProvidersAsync
			Call: call, GUID: o.guid, App: app, Limit: wire.MaxFound, Goal: env.GoalEvery, Early: true,
			Deadline: r.world.Now().Add(deadline),
		}
	})
}
