package locate

import (
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// streamReplicas delivers newly found replicas to an application that wants a list, sorted by
// expected time to the first response. Fresh lookups do not stream, because their replicas are
// confirmed only at the end.
func (ls *lookups) streamReplicas(e env.Env, a *lookup) {
	if !a.Goal.IsList() || a.Fresh || a.For != env.Application {
		return
	}
	a.dropWithdrawn()
	var some []env.Replica
	ls.prober.fillKnownRTTs(e, a)
	slices.SortFunc(a.found, compareFirstResponse)
	a.varyFound(e)
	for _, r := range a.found {
		if !r.streamed && !a.isBeyond(r) {
			r.streamed, r.Suspect = true, r.reportedDead
			some = append(some, r.Replica)
		}
	}
	if len(some) > 0 {
		e.Deliver(&env.Found{Call: a.Call, Replicas: some})
	}
}

// report passes the result of a lookup to its caller, which is the application or a local state
// machine.
func (ls *lookups) report(e env.Env, a *lookup, status env.Status) {
	replicas := ls.results(e, a)
	s := ls.situation(e, a)
	ways, silent := a.traces(), env.Silent{}
	if status == env.Absent || status == env.Unknown {
		silent = s.unresponsiveServer()
	}
	why, lasting := "", false
	if status == env.Unknown {
		why, lasting = s.explainUnknown()
	}
	if a.For == env.Application {
		o := &env.Outcome{
			Call: a.Call, Status: status, Replicas: replicas, Ways: ways, Silent: silent,
			Error: why, Lasting: lasting, Incomplete: s.isIncomplete() || (a.Prompt && s.isInDoubt()),
		}
		if status == env.Busy {
			o.RetryAfter = ls.router.RetryAfter(e)
			o.Error = "too many concurrent lookups for this node's congestion window"
			if ls.running() >= ls.cfg.Asks {
				o.Error = fmt.Sprintf("this node has reached its limit of %d concurrent lookups", ls.cfg.Asks)
			}
		}
		e.Deliver(o)
	} else {
		e.Post(&env.Located{
			Call: a.Call, Status: status, Replicas: replicas, Ways: ways, Silent: silent,
			Error: why, Lasting: lasting, Iterative: a.distrustsRoutes(e.Now()),
		})
	}
}

// traces returns the route traces of the replies, if the caller has set Explain or Traced.
func (a *lookup) traces() (traces []env.Way) {
	if a.Explain || a.Traced {
		for _, at := range a.roots {
			traces = append(traces, at.trace)
		}
	}
	if a.Traced {
		traces = append(traces, a.otherTraces...)
	}
	return traces
}
