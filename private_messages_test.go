package tapestry_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const confidential = "confidential"

// A wiretap sits in every node. It counts the secrets in the messages and replies that the node
// forwards, and applies the current attack to them.
type wiretap struct {
	leaks, forwarded atomic.Int32
	attack           atomic.Pointer[func(*wire.Routed)]
}

func (w *wiretap) Hear(self, _ idspace.ID, m wire.Message) (wire.Message, []wire.Message) {
	r, ok := m.(*wire.Routed)
	if !ok || r.BodyKind != wire.BodyKind_BODY_MESSAGE || wire.ID(r.Key) == self || (!r.Reply && r.App() != string(app)) {
		return m, nil
	}
	w.forwarded.Add(1)
	if bytes.Contains(r.Body, []byte(confidential)) {
		w.leaks.Add(1)
	}
	if attack := w.attack.Load(); attack != nil {
		r = r.Copy()
		(*attack)(r)
	}
	return r, nil
}

func (*wiretap) Say(_, _ idspace.ID, m wire.Message) wire.Message { return m }

// A tappedOverlay has members with two types of key, and a client. Each serves its own ID as an
// object, and returns the sender that it sees, followed by the payload.
type tappedOverlay struct {
	wiretap
	nodes []*tapestry.Node

	mu       sync.Mutex
	received []tapestry.Message
}

func newTappedOverlay(t *testing.T, opts ...tapestry.Option) *tappedOverlay {
	const size = 24
	o := new(tappedOverlay)
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	var hosts []host.Host
	for i := range size {
		hosts = append(hosts, net.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks), func(c *libp2p.Config) (err error) {
			if i%4 == 1 {
				c.PeerKey, err = crypto.UnmarshalSecp256k1PrivateKey(bytes.Repeat([]byte{byte(i)}, 32))
			}
			return err
		}))
	}
	o.nodes = nodetest.Overlay(t, hosts, func(i int) []tapestry.Option {
		all := append([]tapestry.Option{tapestry.WithTamper(&o.wiretap)}, opts...)
		if i == size-1 {
			all = append(all, tapestry.WithMode(tapestry.ModeClient))
		}
		return all
	})
	for _, n := range o.nodes {
		n.Handle(app, o)
		if err := n.PublishObject(t.Context(), n.ID(), app); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(nodetest.SettleTime) // bubble: virtual time of the calling test
	return o
}

func (o *tappedOverlay) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.received = append(o.received, m)
	return slices.Concat(m.From[:], m.Payload), nil
}

// callAtRandom makes private calls between random nodes. Each payload begins with its sender.
func (o *tappedOverlay) callAtRandom(t *testing.T, r *rand.Rand, calls, size int) (failed int) {
	for i := range calls {
		from, to := o.nodes[r.IntN(len(o.nodes))], o.nodes[r.IntN(len(o.nodes))].ID()
		id := from.ID()
		payload := slices.Concat(id[:], []byte(confidential), make([]byte, size))
		call := func() (tapestry.Delivery, error) { return from.RouteToObject(t.Context(), to, app, payload) }
		if i%2 == 0 {
			call = func() (tapestry.Delivery, error) {
				return from.RouteToNode(t.Context(), to, app, payload, tapestry.Exactly)
			}
		}
		d, err := call()
		if err != nil {
			failed++
		} else if !bytes.Equal(d.Reply, slices.Concat(id[:], payload)) || d.Replica.ID != to {
			t.Errorf("call %d from %s to %s: %s has replied %.60q", i, id, to, d.Replica.ID, d.Reply)
		}
	}
	return failed
}

// checkHiddenRefusal has the forwarding nodes present refusals as replies.
func (o *tappedOverlay) checkHiddenRefusal(t *testing.T) {
	o.attack.Store(nil)
	to, _ := findRelayedRoute(t, o.nodes)
	o.attack.Store(new(func(r *wire.Routed) { r.Refusal = wire.Refusal_REFUSAL_NONE }))
	_, err := o.nodes[0].RouteToNode(t.Context(), to, "unhandled", nil, tapestry.Exactly)
	if !errors.Is(err, tapestry.ErrNoHandler) {
		t.Errorf("a message without a handler: %v", err)
	}
}

// attacks are what a forwarding node can do to a message or to its reply.
func attacks(victim tapestry.ID) map[string]func(*wire.Routed) {
	rewrite := func(change func(*wire.AppMessage)) func(*wire.Routed) {
		return func(r *wire.Routed) {
			if m, err := wire.Unpack(r.Body, new(wire.AppMessage)); err == nil && !r.Reply {
				m.App = ""
				change(m)
				r.Body = wire.Pack(m)
			}
		}
	}
	return map[string]func(*wire.Routed){
		"name another sender": func(r *wire.Routed) {
			if !r.Reply {
				r.Path = slices.Concat(victim[:], r.Path)
			}
		},
		"repeat under another number": func(r *wire.Routed) { r.Call++ },
		"flip a bit": func(r *wire.Routed) {
			if r.Body = slices.Clone(r.Body); len(r.Body) > 0 {
				r.Body[len(r.Body)*2/3] ^= 1
			}
		},
		"forge the reply": func(r *wire.Routed) {
			if r.Reply {
				r.Body = wire.Pack(&wire.AppReply{Payload: []byte("forged")})
			}
		},
		"name another server": func(r *wire.Routed) {
			if r.Reply {
				r.Trail = slices.Concat(r.Trail, victim[:])
			}
		},
		"drop the object":   rewrite(func(m *wire.AppMessage) { m.Guid = nil }),
		"make it multicast": rewrite(func(m *wire.AppMessage) { m.Prefix = victim[:] }),
		"negate the key": rewrite(func(m *wire.AppMessage) {
			if m.SealKey = slices.Clone(m.SealKey); len(m.SealKey) > 0 {
				m.SealKey[31] ^= 0x80
			}
		}),
		"replace the box": rewrite(func(m *wire.AppMessage) { *m = wire.AppMessage{App: string(app), Payload: []byte("forged")} }),
	}
}

func TestPrivateMessagesAreHiddenAndUnforgeable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newTappedOverlay(t)
		r := rand.New(rand.NewPCG(1, 0))
		const largest = tapestry.MaxPayload - 2*idspace.Size - len(confidential)
		if failed := o.callAtRandom(t, r, 200, 0) + o.callAtRandom(t, r, 20, largest); failed > 0 {
			t.Errorf("%d calls have failed without an attack", failed)
		}
		for name, attack := range attacks(o.nodes[0].ID()) {
			before := o.forwarded.Load()
			o.attack.Store(&attack)
			for seed := uint64(0); o.forwarded.Load() < before+8; seed++ {
				if seed == 500 {
					t.Fatalf("%s: no message is forwarded", name)
				}
				o.callAtRandom(t, rand.New(rand.NewPCG(seed, uint64(len(name)))), 2, 0)
			}
		}
		if leaks := o.leaks.Load(); leaks > 0 {
			t.Errorf("%d of %d forwarded envelopes were readable", leaks, o.forwarded.Load())
		}
		for _, m := range o.received {
			isAnonymous := m.From.IsZero() && !m.Authenticated && string(m.Payload) == "forged"
			if !isAnonymous && (!m.Authenticated || m.Multicast || !bytes.HasPrefix(m.Payload, slices.Concat(m.From[:], []byte(confidential)))) {
				t.Errorf("delivered %.60q from %s; authenticated: %v", m.Payload, m.From, m.Authenticated)
			}
		}
		o.checkHiddenRefusal(t)
	})
}

// A forwarder can neither widen a signed query to a multicast, nor give it another ID.
func TestSignedMessageKeepsItsScope(t *testing.T) {
	t.Parallel()
	record := func(scope []byte) *wire.MessageRecord {
		return wire.NewMessageRecord("main", 1, make([]byte, idspace.Size), string(app), nil, scope)
	}
	query := (&wire.AppMessage{Id: 1}).Scope()
	signed := &wire.SignedRecord{PayloadType: []byte(wire.OriginKind), Payload: wire.Pack(record(query))}
	for _, scope := range [][]byte{query, new(wire.Multicast).Scope(), (&wire.AppMessage{Id: 2}).Scope(), (&wire.AppMessage{Id: 1, Prefix: []byte{1}}).Scope()} {
		if signed.Covers(record(scope)) != bytes.Equal(scope, query) {
			t.Errorf("the scope %x, compared with %x", query, scope)
		}
	}
}

// Every kind of message has its sender. A trusting node believes it, and seals nothing.
func TestSenderOfEachKindOfMessage(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]tapestry.Option{
		"default":         nil,
		"trusting":        {tapestry.WithTrustedMembers()},
		"trusting,signed": {tapestry.WithTrustedMembers(), tapestry.WithSignedMessages()},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := newTappedOverlay(t, opts...)
			ctx, from := t.Context(), o.nodes[1]
			text := func(kind string) []byte { return fmt.Append(nil, kind, confidential) }
			errs := []error{nodetest.ErrorOf(from.Multicast(ctx, tapestry.Everybody, app, text("multicast")))}
			for _, to := range o.nodes {
				errs = append(errs,
					nodetest.ErrorOf(from.RouteToObject(ctx, to.ID(), app, text("raced"), tapestry.Raced())),
					nodetest.ErrorOf(from.RouteToObject(ctx, to.ID(), app, text("object"))),
					nodetest.ErrorOf(from.RouteToNode(ctx, to.ID(), app, text("exact"), tapestry.Exactly)),
					nodetest.ErrorOf(from.RouteToNode(ctx, to.ID(), app, text("surrogate"), tapestry.Surrogate)),
					nodetest.ErrorOf(from.Query(ctx, to.ID(), app, text("query"))),
					nodetest.ErrorOf(from.RouteToAll(ctx, to.ID(), app, text("topic"))),
					nodetest.ErrorOf(from.RouteToAll(ctx, to.ID(), app, make([]byte, tapestry.MaxPayload-1024))),
				)
			}
			if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
				t.Errorf("%s: %v", name, errs[i])
			}
			unverified := 0
			for _, m := range o.received {
				if m.From != from.ID() {
					t.Errorf("%s: %.20q is from %s", name, m.Payload, m.From)
				}
				if !m.Authenticated {
					unverified++
				}
			}
			if (unverified > 0) != (name == "trusting") {
				t.Errorf("%s: %d of %d messages are not authenticated", name, unverified, len(o.received))
			}
		})
	}
}
