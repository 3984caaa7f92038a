package messages

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// OnMeasure probes a server for a caller that ranks the servers of an object. The result is
// the server's distance.
func (c *Carrier) OnMeasure(e env.Env, m *env.MeasureRequest) {
	if m.Optional && e.Conn(m.Server).State == env.Unaffordable {
		e.Deliver(&env.Outcome{Call: m.Call, Status: env.Busy})
		return
	}
	c.measuring[m.Server] = append(c.measuring[m.Server], m.Call)
	probe(e, m.Server)
}

// endMeasurements passes the result of a probe to the callers that wait for it.
func (c *Carrier) endMeasurements(e env.Env, v *env.Verdict) {
	status := env.OK
	if !v.Alive {
		status = env.NoRoute
	}
	for _, call := range c.measuring[v.Peer] {
		e.Deliver(&env.Outcome{Call: call, Status: status, RTT: v.RTT})
	}
	delete(c.measuring, v.Peer)
}
