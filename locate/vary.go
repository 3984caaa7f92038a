package locate

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// A caller that repeatedly takes a few of many servers, as peer discovery does, must not get the
// same ones each time. So both the responder and the requester blur the distances when they choose.

// vary reorders sorted servers, of which the first n will be taken. The first one stays, and class
// takes precedence. span is the RTT between requester and responder.
//
// Estimates up to three spans are unreliable: clients of the same routers get similar coordinates,
// and a client without any is estimated via the responder and a router. These errors persist, so
// the second half of the n is drawn without regard to them.
func vary[T any](e env.Env, all []T, n int, span time.Duration, rtt func(T) time.Duration, class func(a, b T) int) {
	sortBlurred(e, all[1:], rtt, class)
	sortBlurred(e, all[(n+1)/2:], func(server T) time.Duration { return max(rtt(server), 3*span) }, class)
}

// sortBlurred sorts by class, and then by RTTs that are each raised by a random amount, up to the
// error of an estimate.
func sortBlurred[T any](e env.Env, servers []T, rtt func(T) time.Duration, class func(a, b T) int) {
	type blurred struct {
		server T
		rtt    time.Duration
	}
	all := make([]blurred, len(servers))
	for i, server := range servers {
		d := rtt(server)
		all[i] = blurred{server, d + time.Duration(e.Rand().Float64()*float64(replicas.EstimateLimit(d)-d))}
	}
	slices.SortStableFunc(all, func(a, b blurred) int { return cmp.Or(class(a.server, b.server), cmp.Compare(a.rtt, b.rtt)) })
	for i, b := range all {
		servers[i] = b.server
	}
}

// take returns up to limit of the sorted offers.
func (by requester) take(e env.Env, offers []offer, limit int) []offer {
	if by.wantsVariety && len(offers) > limit {
		vary(e, offers, limit, by.spent, func(o offer) time.Duration { return o.rtt }, compareOfferClass)
	}
	return firstN(offers, limit)
}

// varyFound reorders the sorted results if the caller takes only some. It gives no advantage to a
// connected server, because such a caller connects to those that it has been given.
func (a *lookup) varyFound(e env.Env) {
	if a.Enough <= 1 || len(a.found) <= a.Enough {
		return
	}
	vary(e, a.found, a.Enough, e.Now().Sub(a.started), func(r *replica) time.Duration { return r.RTT }, compareClass)
}
