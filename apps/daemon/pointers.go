package daemon

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// maxPointers bounds a listing, which runs on the node's event loop.
const maxPointers = 1000

// Pointers implements control.API.
func (a *api) Pointers(_ context.Context, q control.PointersRequest) (control.PointersReply, error) {
	var key *pointers.Key
	if q.GUID != nil {
		key = &pointers.Key{GUID: *q.GUID, App: string(q.App)}
	}
	listed, more := stack.Of(a.d.node).Overlay.P2P.ListPointers(key, maxPointers)
	reply := control.PointersReply{Pointers: []control.Pointer{}, More: more}
	for _, p := range listed {
		reply.Pointers = append(reply.Pointers, control.Pointer{
			GUID: p.GUID, App: tapestry.AppID(p.App), Server: p.Server, LatencyMs: control.Millis(p.Latency), ExpiresInS: p.Left.Seconds(),
		})
	}
	return reply, nil
}
