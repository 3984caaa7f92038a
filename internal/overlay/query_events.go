package overlay

import (
	"context"
	"errors"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// queryEvents publishes the course of one call to a caller that has used
// routing.RegisterForQueryEvents. A request is forwarded from node to node, so its path is known
// only when the reply arrives. The methods of a nil *queryEvents do nothing.
type queryEvents struct {
	ctx      context.Context
	node     *Node
	reported []idspace.ID // the nodes that have had their events
}

// newQueryEvents returns nil unless ctx has a subscriber.
func (n *Node) newQueryEvents(ctx context.Context) *queryEvents {
	if !routing.SubscribesToQueryEvents(ctx) {
		return nil
	}
	return &queryEvents{ctx: ctx, node: n}
}

// PublishQueryEvents publishes the result of a request that the caller has passed to Submit itself.
func (n *Node) PublishQueryEvents(ctx context.Context, out *env.Outcome, err error) {
	n.newQueryEvents(ctx).end(out, err)
}

// found reports the paths on which a lookup has found servers.
func (q *queryEvents) found(replicas []env.Replica) {
	if q == nil {
		return
	}
	for _, r := range replicas {
		q.path(r.Via)
	}
}

// end reports the remaining paths of a call, and its failure.
func (q *queryEvents) end(out *env.Outcome, err error) {
	if q == nil {
		return
	}
	if out != nil {
		q.path(out.Path)
		for _, way := range out.Ways {
			var hops []idspace.ID
			for _, h := range way.Hops {
				hops = append(hops, wire.ID(h.Node))
			}
			q.path(hops)
		}
	}
	if err != nil && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrNotNearby) {
		routing.PublishQueryEvent(q.ctx, &routing.QueryEvent{Type: routing.QueryError, Extra: err.Error()})
	}
}

// path reports each other node on a path as queried, and the next one as its response. It omits
// the nodes whose peer IDs this one does not know.
func (q *queryEvents) path(hops []idspace.ID) {
	for i, id := range hops {
		p, _ := q.node.P2P.PeerInfo(id)
		if p == "" || id == q.node.Self || slices.Contains(q.reported, id) {
			continue
		}
		q.reported = append(q.reported, id)
		response := &routing.QueryEvent{Type: routing.PeerResponse, ID: p}
		if i+1 < len(hops) {
			if next, _ := q.node.P2P.PeerInfo(hops[i+1]); next != "" {
				response.Responses = []*peer.AddrInfo{{ID: next}}
			}
		}
		routing.PublishQueryEvent(q.ctx, &routing.QueryEvent{Type: routing.SendingQuery, ID: p})
		routing.PublishQueryEvent(q.ctx, response)
	}
}
