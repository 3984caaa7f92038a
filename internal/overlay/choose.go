package overlay

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/overlay/choice"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// chooserNetwork implements choice.Network.
type chooserNetwork struct{ *Node }

func (n chooserNetwork) List(t choice.Target, report func([]env.Replica)) {
	n.Spawn(func(ctx context.Context) {
		report(n.listAtRoots(ctx, t.Object, Lookup{Zone: t.Zone, Local: t.Local, Within: t.Within}))
	})
}

func (n chooserNetwork) ListAll(t choice.Target, report func([]env.Replica)) {
	n.Spawn(func(ctx context.Context) {
		found, _ := n.Locate(ctx, t.Object, Lookup{All: true, Limit: wire.MaxServers, Zone: t.Zone, Local: t.Local, Within: t.Within})
		report(found)
	})
}

func (n chooserNetwork) Poll(t choice.Target, known []env.Replica, turn uint, timeout time.Duration, report func([]env.Replica)) {
	n.Spawn(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		out, err := n.P2P.Do(ctx, func(c env.Call, until mono.Time) env.Local {
			return &env.LocateRequest{
				Call: c, GUID: t.Object.GUID, App: t.Object.App, Deadline: until, Goal: env.GoalPoll, Known: known, Turn: turn,
				ForMessage: true, Zone: t.Zone, Local: t.Local, Within: t.Within,
			}
		})
		if err != nil {
			report(nil)
			return
		}
		report(out.Replicas)
	})
}

// listAtRoots returns the nearest servers that the roots know, or nil if the lookup fails. Of l,
// only the options that select servers apply.
func (n *Node) listAtRoots(ctx context.Context, key pointers.Key, l Lookup) []env.Replica {
	out, err := n.Do(ctx, "locate", key.GUID, func(c env.Call, until mono.Time) env.Local {
		return &env.LocateRequest{
			Call: c, GUID: key.GUID, App: key.App, Deadline: until, Goal: env.GoalRootList, ForMessage: true,
			Zone: l.Zone, Local: l.Local, Within: l.Within, Without: l.Without,
		}
	})
	if err != nil {
		return nil
	}
	return out.Replicas
}

func (n chooserNetwork) Measure(server idspace.ID, optional bool, report func(time.Duration, bool)) {
	n.Spawn(func(ctx context.Context) {
		ctx, cancel := WithDefaultTimeout(ctx)
		defer cancel()
		out, err := n.P2P.Do(ctx, func(c env.Call, _ mono.Time) env.Local {
			return &env.MeasureRequest{Call: c, Server: server, Optional: optional}
		})
		if err == nil && (out.RTT > 0 || out.Status == env.NoRoute) {
			report(out.RTT, out.Status == env.OK)
		}
	})
}

func (n chooserNetwork) ZoneOf(r env.Replica) string {
	if r.Server == n.Self {
		return n.Zone
	}
	return n.RecordOf(r).GetZone()
}

// WeightOf returns the weight of a server.
func (n *Node) WeightOf(r env.Replica) int {
	if r.Server == n.Self {
		return n.P2P.Weight()
	}
	return n.RecordOf(r).Weight()
}

func (n chooserNetwork) IsConnected(r env.Replica) bool {
	return n.Host.Connectedness(peer.ID(n.RecordOf(r).GetPeer())) == network.Connected
}

// Avoided tells the tracer that a replica of an application or a service gets no new calls for now.
func (n *Node) Avoided(name string, server idspace.ID, why replicas.Reason) {
	n.P2P.Subscribers.Send(&env.ReplicaAvoided{App: name, Server: server, Why: string(why)})
}
