package locate

import (
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// minQueryTimeout is the minimum lifetime of a query, even if the lookup's deadline is closer.
const minQueryTimeout = 100 * time.Millisecond

// A querier builds queries, and routes them.
type querier struct {
	Router
	links    Links
	trusting bool
}

// newCall returns a random call number.
func newCall(e env.Env) env.Call { return env.Call(e.Rand().Uint64()) }

// newQuery completes m with the parameters of req, and wraps it in an envelope addressed to key.
func (qr querier) newQuery(e env.Env, req *env.LocateRequest, call env.Call, key idspace.ID, m *wire.Locate) *wire.Routed {
	m.Guid, m.App, m.Limit, m.Coord = req.GUID[:], req.App, uint32(queryLimit(req)), qr.links.Coord()
	m.Zone, m.Local, m.Cached = strings.TrimRight(req.Zone, "/"), req.Local, req.ForMessage
	m.Trusting = qr.trusting
	return &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_LOCATE, Explain: req.Explain || req.Traced,
		Body:       wire.Pack(m),
		DeadlineMs: uint32(max(req.Deadline.Sub(e.Now()), minQueryTimeout).Milliseconds()),
	}
}

// queryLimit returns the number of replicas to request in each query. The responder ranks replicas
// only by estimated RTT, so the query asks for at least as many as this node will probe. It asks
// for one more for each server that the caller excludes, since those could otherwise fill the
// reply.
func queryLimit(req *env.LocateRequest) int {
	n := req.Limit
	if req.Goal != env.GoalFirst {
		n = max(n, maxMeasured)
	}
	return min(n+len(req.Without), wire.MaxFound)
}
