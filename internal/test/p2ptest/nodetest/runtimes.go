package nodetest

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Runtimes is an overlay of bare p2p nodes. Unlike a tapestry.Node, they expose the core's
// configuration, tables and outcomes. Methods identify a node by its index.
type Runtimes struct {
	T            testing.TB
	Hosts        []host.Host
	Nodes        []*p2p.Node
	ExtraTimeout time.Duration // added to each request's timeout, for tests that run in real time
}

// EchoApp is the application that Runtimes publish under. Its handler echoes the payload.
const EchoApp = "echo"

// Add attaches a node to h, without joining. The node is closed when the test ends.
func (r *Runtimes) Add(h host.Host, cfg p2p.Config) *p2p.Node {
	r.T.Helper()
	cfg.Network = cmp.Or(cfg.Network, "test")
	cfg.Seed = uint64(len(r.Nodes) + 1)
	n, err := p2p.New(nodehost.New(h, cfg.Network), cfg)
	if err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() { n.Close() })
	n.Apps.Handle(EchoApp, p2p.Handler{Deliver: func(_ context.Context, in p2p.Inbound) ([]byte, error) { return in.Payload, nil }})
	r.Hosts = append(r.Hosts, h)
	r.Nodes = append(r.Nodes, n)
	return n
}

// Join has node i join through the first host. The first node starts the overlay.
func (r *Runtimes) Join(i int) {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second+r.ExtraTimeout)
	defer cancel()
	if out, err := r.Nodes[i].Join(ctx, Seeds(r.Hosts[:min(i, 1)]...)); err != nil || out.Status != env.OK {
		r.T.Fatalf("join of node %d: %v %v\nnode status: %s\nseed status: %s", i, out, err, Summary(r.Nodes[i]), Summary(r.Nodes[0]))
	}
}

// Summary formats the parts of a node's status that help to diagnose a failure.
func Summary(n *p2p.Node) string {
	s := n.Status()
	return fmt.Sprintf("%s, %d links, %d nodes known, %d of %d dials failed, for %v, %d frames in, %d out, %d queued, dropped %v, faults %v, limits %v",
		s.Node.Phase, s.Node.Links, s.Known, s.DialsFailed, s.Dials, s.DialsFor, s.FramesIn, s.FramesOut, s.Mailbox, s.Dropped, s.Faults, s.Limits)
}

// Do submits a request to node i, and waits for its outcome.
func (r *Runtimes) Do(i int, request func(env.Call, mono.Time) env.Local) *env.Outcome {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second+r.ExtraTimeout)
	defer cancel()
	out, err := r.Nodes[i].Do(ctx, request)
	if err != nil {
		r.T.Fatalf("node %d: %v", i, err)
	}
	return out
}

// Publish publishes g at node i.
func (r *Runtimes) Publish(i int, g idspace.ID) *env.Outcome {
	r.T.Helper()
	return r.Do(i, func(c env.Call, d mono.Time) env.Local {
		return &env.PublishRequest{Call: c, GUID: g, App: EchoApp, Deadline: d}
	})
}

// Unpublish withdraws g at node i.
func (r *Runtimes) Unpublish(i int, g idspace.ID) *env.Outcome {
	r.T.Helper()
	return r.Do(i, func(c env.Call, d mono.Time) env.Local {
		return &env.UnpublishRequest{Call: c, GUID: g, App: EchoApp, Deadline: d}
	})
}

// Locate looks g up from node i, until the first reply.
func (r *Runtimes) Locate(i int, g idspace.ID) *env.Outcome {
	r.T.Helper()
	return r.Do(i, func(c env.Call, d mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: EchoApp, Limit: 4, Goal: env.GoalFirst, Deadline: d}
	})
}

// Send routes a message to an object, or to the root of key.
func (r *Runtimes) Send(i int, key idspace.ID, object bool) *env.Outcome {
	r.T.Helper()
	return r.Do(i, func(c env.Call, d mono.Time) env.Local {
		return &env.SendRequest{Call: c, Key: key, Object: object, App: EchoApp, Payload: []byte("ping"), Deadline: d}
	})
}
