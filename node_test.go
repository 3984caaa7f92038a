package tapestry_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

const app = nodetest.App

func TestOperationsInTinyOverlays(t *testing.T) {
	t.Parallel()
	for count := 1; count <= 3; count++ {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				exerciseOperations(t, nodetest.SettledOn(t, p2ptest.Config{Seed: 1, QUIC: true}, count))
			})
		})
	}
}

func exerciseOperations(t *testing.T, nodes []*tapestry.Node) {
	nodetest.Echoes(nodes)
	server, g := nodes[0], tapestry.GUIDFromBytes([]byte("object"))
	if err := server.PublishObject(t.Context(), g, app); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		if ids, err := nodetest.Replicas(t, n, g); err != nil || !slices.Equal(ids, []tapestry.ID{server.ID()}) {
			t.Errorf("located %v, %v", ids, err)
		}
		d, err := n.RouteToObject(t.Context(), g, app, []byte("hello"))
		if err != nil || string(d.Reply) != server.ID().Short()+" hello" || d.Replica.ID != server.ID() {
			t.Errorf("route to object: %+v, %v", d, err)
		}
		if fast, err := n.RouteToObject(t.Context(), g, app, []byte("hello"), tapestry.Raced()); err != nil ||
			string(fast.Reply) != server.ID().Short()+" hello" || fast.Replica.ID != server.ID() {
			t.Errorf("race to object: %+v, %v", fast, err)
		}
		if d.Hops != len(d.Path)-1 || d.Path[0] != n.ID() || d.Path[d.Hops] != server.ID() {
			t.Errorf("path %v, %d hops", d.Path, d.Hops)
		}
		for _, to := range nodes {
			d, err := n.RouteToNode(t.Context(), to.ID(), app, []byte("hi"), tapestry.Exactly)
			if err != nil || string(d.Reply) != to.ID().Short()+" hi" {
				t.Errorf("route to node: %+v, %v", d, err)
			}
			if d, err = n.Query(t.Context(), to.ID(), app, []byte("ho")); err != nil || string(d.Reply) != to.ID().Short()+" ho" {
				t.Errorf("query: %+v, %v", d, err)
			}
		}
		if d, err := n.RouteToNode(t.Context(), g, app, nil, tapestry.Surrogate); err != nil || len(d.Reply) == 0 {
			t.Errorf("route to surrogate: %+v, %v", d, err)
		}
		x, err := n.Explain(t.Context(), g, app)
		if err != nil || x.Answer != "found" || len(x.Replicas) != 1 || len(x.Paths) != tapestry.DefaultRoots || (len(x.Laid) > 0) != (n == server) {
			t.Errorf("explain: %+v, %v", x, err)
		}
		if n != server {
			checkStream(t, n, g, server.ID())
		}
	}
	many := nodetest.GUIDs(60)
	if r, err := server.PublishObjects(t.Context(), app, slices.Values(many)); err != nil || r.Placed != len(many) {
		t.Errorf("publish many: %+v, %v", r, err)
	}
	for i, m := range many {
		if ids, err := nodetest.Replicas(t, nodes[i%len(nodes)], m); err != nil || len(ids) != 1 {
			t.Errorf("one of many: %v, %v", ids, err)
		}
	}
	if err := server.UnpublishObject(t.Context(), g, app); err != nil {
		t.Fatal(err)
	}
	if r, err := server.UnpublishObjects(t.Context(), app, slices.Values(many)); err != nil || r.Withdrawn != len(many) {
		t.Errorf("unpublish many: %+v, %v", r, err)
	}
	for _, n := range nodes {
		for _, g := range []tapestry.GUID{g, many[0]} {
			if ids, err := nodetest.Replicas(t, n, g); !errors.Is(err, tapestry.ErrNotFound) {
				t.Errorf("after unpublish: %v, %v", ids, err)
			}
		}
	}
}

func checkStream(t *testing.T, n *tapestry.Node, g tapestry.GUID, from tapestry.ID) {
	t.Helper()
	s, r, err := n.OpenStream(t.Context(), g, app)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Reset()
	b, err := io.ReadAll(s)
	if err != nil || string(b) != from.Short()+" streams "+g.Short() || r.ID != from || len(r.Peer.Addrs) == 0 {
		t.Errorf("stream from %+v: %q, %v", r, b, err)
	}
}

func TestOperationsReturnOpErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 2)
		nodetest.Echoes(nodes[1:])
		n, ctx, g := nodes[0], t.Context(), tapestry.GUIDFromBytes([]byte("object"))
		if err := nodes[1].PublishObject(ctx, g, app); err != nil {
			t.Fatal(err)
		}
		route := func(id tapestry.ID, a tapestry.AppID, payload string, exact tapestry.Exact) error {
			_, err := n.RouteToNode(ctx, id, a, []byte(payload), exact)
			return err
		}
		object := func(a tapestry.AppID, payload string) error {
			_, err := n.RouteToObject(ctx, g, a, []byte(payload))
			return err
		}
		_, notFound := nodetest.Replicas(t, n, tapestry.GUID{1})
		for name, test := range map[string]struct{ got, want error }{
			"absent":      {notFound, tapestry.ErrNotFound},
			"other app":   {object("other", "x"), tapestry.ErrNotFound},
			"no node":     {route(tapestry.ID{1}, app, "x", tapestry.Exactly), tapestry.ErrNoRoute},
			"no handler":  {route(nodes[1].ID(), "other", "x", tapestry.Exactly), tapestry.ErrNoHandler},
			"too large":   {object(app, strings.Repeat("x", tapestry.MaxPayload+1)), tapestry.ErrPayloadTooLarge},
			"handler":     {object(app, "fail"), tapestry.HandlerError("as you wish")},
			"no app":      {n.PublishObject(ctx, g, ""), tapestry.ErrOption},
			"long app":    {object(tapestry.AppID(strings.Repeat("x", 200)), ""), tapestry.ErrOption},
			"bad replica": {nodetest.ErrorOf(nodetest.Replicas(t, n, g, tapestry.Limit(0))), tapestry.ErrOption},
		} {
			var op *tapestry.OpError
			if !errors.Is(test.got, test.want) || !errors.As(test.got, &op) || op.Op == "" {
				t.Errorf("%s: %v, want an OpError of %v", name, test.got, test.want)
			}
		}
		var panicked tapestry.HandlerError
		if err := object(app, "panic"); !errors.As(err, &panicked) {
			t.Errorf("a handler that panics: %v", err)
		}
		if err := object(app, strings.Repeat("x", tapestry.MaxPayload-9)); err != nil {
			t.Errorf("a payload as large as allowed: %v", err)
		}
	})
}

// operations returns one call of each method of n that needs the overlay, by name.
func operations(n *tapestry.Node) map[string]func(context.Context) error {
	g := tapestry.GUIDFromBytes([]byte("object"))
	return map[string]func(context.Context) error{
		"publish":   func(ctx context.Context) error { return n.PublishObject(ctx, g, app) },
		"unpublish": func(ctx context.Context) error { return n.UnpublishObject(ctx, g, app) },
		"locate": func(ctx context.Context) error {
			for _, err := range n.LocateObject(ctx, g, app) {
				return err
			}
			return nil
		},
		"publish objects": func(ctx context.Context) error {
			return nodetest.ErrorOf(n.PublishObjects(ctx, app, slices.Values([]tapestry.GUID{g})))
		},
		"multicast": func(ctx context.Context) error {
			return nodetest.ErrorOf(n.Multicast(ctx, tapestry.Everybody, app, nil))
		},
		"route to all":    func(ctx context.Context) error { return nodetest.ErrorOf(n.RouteToAll(ctx, g, app, nil)) },
		"route to object": func(ctx context.Context) error { return nodetest.ErrorOf(n.RouteToObject(ctx, g, app, nil)) },
		"route to node": func(ctx context.Context) error {
			return nodetest.ErrorOf(n.RouteToNode(ctx, g, app, nil, tapestry.Surrogate))
		},
		"query": func(ctx context.Context) error { return nodetest.ErrorOf(n.Query(ctx, g, app, nil)) },
		"open stream": func(ctx context.Context) error {
			_, _, err := n.OpenStream(ctx, g, app)
			return err
		},
		"explain":    func(ctx context.Context) error { return nodetest.ErrorOf(n.Explain(ctx, g, app)) },
		"wait ready": n.WaitReady,
	}
}

func TestOperationsFailBeforeJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.New(t, p2ptest.NewNet(t, p2ptest.Config{}).Host())
		for name, call := range operations(n) {
			want := tapestry.ErrNotJoined
			if name == "wait ready" {
				want = context.DeadlineExceeded
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := call(ctx); !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", name, err, want)
			}
			cancel()
		}
	})
}

func TestOperationsWithCanceledContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Settled(t, 2)[1]
		for name, call := range operations(n) {
			if name == "wait ready" {
				continue // WaitReady succeeds immediately on a ready node
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			begin := time.Now()
			if err := call(ctx); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v", name, err)
			}
			if took := time.Since(begin); took != 0 {
				t.Errorf("%s took %v", name, took)
			}
		}
		synctest.Wait()
		if s := n.Status(); s.Calls != 0 {
			t.Errorf("%d calls leaked", s.Calls)
		}
	})
}

func TestOperationsCanceledInFlightLeakNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Settled(t, 3)[2]
		for name, call := range operations(n) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond) // link latency is 5 ms
			call(ctx)                                                         // the result is irrelevant
			if name != "wait ready" && ctx.Err() == nil && name != "unpublish" {
				t.Logf("%s finished before its deadline", name)
			}
			cancel()
		}
		time.Sleep(time.Minute)
		if s := n.Status(); s.Calls != 0 || s.Pending != 0 {
			t.Errorf("%d calls and %d envelopes leaked", s.Calls, s.Pending)
		}
	})
}

func TestCloseAbortsOperationsAndIsIdempotent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.SettledOn(t, p2ptest.Config{Seed: 1, QUIC: true}, 2, tapestry.WithTracer(tapestry.Tracer{Ready: func() {}}))
		n := nodes[1]
		blocked := make(chan struct{})
		nodes[0].Handle(app, tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			close(blocked)
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		inFlight := make(chan error)
		go func() {
			inFlight <- nodetest.ErrorOf(n.RouteToNode(t.Context(), nodes[0].ID(), app, nil, tapestry.Exactly))
		}()
		<-blocked
		if err := errors.Join(n.Close(), n.Close()); err != nil {
			t.Error(err)
		}
		if err := <-inFlight; !errors.Is(err, tapestry.ErrClosed) {
			t.Errorf("operation in flight: %v", err)
		}
		for name, call := range operations(n) {
			if name == "wait ready" {
				continue // WaitReady succeeds because the node was once ready
			}
			if err := call(t.Context()); !errors.Is(err, tapestry.ErrClosed) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if s := n.Status(); s.State != "closed" || s.Ready {
			t.Errorf("state %s, ready %v", s.State, s.Ready)
		}
	})
}

func TestLeaveWithdrawsObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, g, many := nodetest.Settled(t, 3), tapestry.GUIDFromBytes([]byte("object")), nodetest.GUIDs(sizetest.Of(300, 1000, 2000))
		if err := nodes[2].PublishObject(t.Context(), g, app); err != nil {
			t.Fatal(err)
		}
		if _, err := nodes[2].PublishObjects(t.Context(), app, slices.Values(many)); err != nil {
			t.Fatal(err)
		}
		if err := nodes[2].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		for i, n := range nodes[:2] {
			for _, g := range append(many[i:len(many):len(many)], g) {
				if ids, err := nodetest.Replicas(t, n, g); !errors.Is(err, tapestry.ErrNotFound) {
					t.Fatalf("after it left: %v, %v", ids, err)
				}
			}
		}
		if err := nodes[2].PublishObject(t.Context(), g, app); !errors.Is(err, tapestry.ErrNotJoined) {
			t.Errorf("publish after leaving: %v", err)
		}
	})
}

// Each method that returns an error is called on a closed node, with valid and with empty strings.
func TestMethodsReturnOnlyPublicErrorTypes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Settled(t, 1, tapestry.WithDatastore(nodetest.NewDisk()), tapestry.WithGuests(8), tapestry.WithDelegations())[0]
		key := p2ptest.Key(2, 1).GetPublic()
		receivers := []any{n, n.Routing(), n.Counter("c"), must(n.Register(t.Context(), "r", n.ID())), must(n.Delegate(key))}
		samples := []any{t.Context(), key, time.Minute, cid.NewCidV0(hashContent(t, "c")), slices.Values(nodetest.GUIDs(1))}
		n.Close()
		for _, text := range []string{"/ipns/name", ""} {
			for _, receiver := range receivers {
				for method, f := range reflect.ValueOf(receiver).Methods() {
					if !slices.Contains(slices.Collect(f.Type().Outs()), reflect.TypeFor[error]()) {
						continue
					}
					results := f.Call(argumentsFor(f.Type(), text, samples))
					if err, _ := reflect.TypeAssert[error](results[len(results)-1]); overlay.HasTypedError(err) {
						t.Errorf("%T.%s returns %#v", receiver, method.Name, err)
					}
				}
			}
		}
	})
}

// argumentsFor returns the required arguments of a function: text, a sample or else the zero value.
func argumentsFor(f reflect.Type, text string, samples []any) (args []reflect.Value) {
	for in := range f.Ins() {
		arg := reflect.New(in).Elem()
		if i := slices.IndexFunc(samples, func(s any) bool { return reflect.TypeOf(s).AssignableTo(in) }); i >= 0 {
			arg = reflect.ValueOf(samples[i])
		} else if in.Kind() == reflect.String {
			arg.SetString(text)
		}
		args = append(args, arg)
	}
	if f.IsVariadic() {
		args = args[:len(args)-1]
	}
	return args
}
