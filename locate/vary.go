package locate

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
)

// A caller that repeatedly takes a few of many servers, as peer discovery does, must not get the
// same ones each time. So both the responder and the requester blur the distances when they choose.

// varied returns all in the order of RTTs that are each raised by a random amount, up to where
// servers no longer count as equally near. The first element stays, and class takes precedence.
func varied[T any](e env.Env, all []T, rtt func(T) time.Duration, class func(a, b T) int) []T {
	type blurred struct {
		server T
		rtt    time.Duration
	}
	rest := make([]blurred, len(all)-1)
	for i, server := range all[1:] {
		d := rtt(server)
		rest[i] = blurred{server, d + time.Duration(e.Rand().Float64()*float64(replicas.Default.NearLimit(d)-d))}
	}
	slices.SortStableFunc(rest, func(a, b blurred) int { return cmp.Or(class(a.server, b.server), cmp.Compare(a.rtt, b.rtt)) })
	for i, b := range rest {
		all[1+i] = b.server
	}
	return all
}

// take returns up to limit of the sorted offers.
func (by requester) take(e env.Env, offers []offer, limit int) []offer {
	if by.wantsVariety && len(offers) > limit {
		offers = varied(e, offers, func(o offer) time.Duration { return o.rtt }, func(a, b offer) int {
			return cmp.Or(cmp.Compare(deadRank(a), deadRank(b)), cmp.Compare(b.match, a.match))
		})
	}
	return offers[:min(len(offers), limit)]
}

// varyFound reorders the sorted results if the caller takes only some. It gives no advantage to a
// connected server, because such a caller connects to those that it has been given.
func (a *lookup) varyFound(e env.Env) {
	if a.Enough <= 1 || len(a.found) <= a.Enough {
		return
	}
	a.found = varied(e, a.found, func(r *replica) time.Duration { return r.RTT }, func(x, y *replica) int {
		return compareReplicas(&replica{reportedDead: x.reportedDead, match: x.match}, &replica{reportedDead: y.reportedDead, match: y.match})
	})
}
