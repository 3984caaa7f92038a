package tapestry_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestMessageIsAuthenticatedOnlyIfSigned(t *testing.T) {
	t.Parallel()
	for _, signed := range []string{"signed", "unsigned"} {
		synctest.Test(t, func(t *testing.T) {
			var opts []tapestry.Option
			if signed == "signed" {
				opts = append(opts, tapestry.WithSignedMessages())
			}
			nodes, g := nodetest.Settled(t, 2, opts...), tapestry.GUIDFromBytes([]byte("object"))
			all := nodetest.Echoes(nodes)
			if err := nodes[0].PublishObject(t.Context(), g, app); err != nil {
				t.Fatal(err)
			}
			if _, err := nodes[1].RouteToObject(t.Context(), g, app, []byte("hello")); err != nil {
				t.Fatal(err)
			}
			m := all[0].Last()
			if _, err := nodes[1].RouteToObject(t.Context(), g, app, []byte("hello"), tapestry.Raced()); err != nil {
				t.Fatal(err)
			}
			if raced := all[0].Last(); raced.Authenticated != m.Authenticated || raced.From != m.From {
				t.Errorf("%s, raced: %+v", signed, raced)
			}
			if m.From != nodes[1].ID() || m.Authenticated != (signed == "signed") || m.GUID != g || m.App != app || !bytes.Equal(m.Payload, []byte("hello")) {
				t.Errorf("%s: %+v", signed, m)
			}
		})
	}
}

// If the root of a key stops while it handles a query, the query is retried and the new root
// replies.
func TestQueryRetriesAtNewRoot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 6)
		nodetest.Echoes(nodes)
		queried := make(chan struct{})
		nodes[3].Handle(app, tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			close(queried)
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		go func() {
			<-queried
			nodes[3].Close()
		}()
		d, err := nodes[0].Query(t.Context(), nodes[3].ID(), app, []byte("who"))
		if err != nil || d.Replica.ID == nodes[3].ID() {
			t.Errorf("%+v, %v", d, err)
		}
	})
}

// stopForwarder is a handler that stops every message that its node would forward.
type stopForwarder struct{ nodetest.Echo }

func (*stopForwarder) Forward(context.Context, tapestry.Message) tapestry.Verdict {
	return tapestry.Stop
}

func TestForwarderStopsMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 28)
		nodetest.Echoes(nodes)
		target, middle := findRelayedRoute(t, nodes)
		send := func() (tapestry.Delivery, error) {
			return nodes[0].RouteToNode(t.Context(), target, app, []byte("hello"), tapestry.Exactly)
		}
		middle.Handle(app, &stopForwarder{})
		if d, err := send(); !errors.Is(err, tapestry.ErrNoRoute) {
			t.Errorf("with a stopping forwarder: %+v, %v", d, err)
		}
		middle.Handle(app, nil)
		if _, err := send(); err != nil {
			t.Errorf("with the handler gone: %v", err)
		}
	})
}

// findRelayedRoute returns a node that nodes[0] reaches in more than one hop, and the first
// intermediate node on that route.
func findRelayedRoute(t *testing.T, nodes []*tapestry.Node) (target tapestry.ID, middle *tapestry.Node) {
	t.Helper()
	for _, to := range nodes {
		d, err := nodes[0].RouteToNode(t.Context(), to.ID(), app, nil, tapestry.Exactly)
		if err != nil {
			t.Fatal(err)
		}
		if d.Hops > 1 {
			i := slices.IndexFunc(nodes, func(n *tapestry.Node) bool { return n.ID() == d.Path[1] })
			return to.ID(), nodes[i]
		}
	}
	t.Fatal("every node is one hop away")
	return target, nil
}

// A caller that gives up cannot know whether its message has arrived, unless it was never sent.
func TestCanceledMessageMayBeDelivered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 2)
		ctx, cancel := context.WithCancel(t.Context())
		nodes[1].Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			cancel()
			return nil, nil
		}))
		for _, sent := range []bool{true, false} {
			_, err := nodes[0].RouteToNode(ctx, nodes[1].ID(), app, nil, tapestry.Exactly)
			if !errors.Is(err, context.Canceled) || errors.Is(err, tapestry.ErrMaybeDelivered) != sent {
				t.Errorf("sent: %v; error: %v", sent, err)
			}
		}
	})
}
