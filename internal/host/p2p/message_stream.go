package p2p

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/msgstream"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A message stream is a session for messageStreamApp; see package msgstream. A server that does not
// support it never answers a ping, and so gets only routed messages.

const messageStreamApp = "/tapestry/messages"

const (
	// maxMessageStreams limits the outbound message streams, and separately the inbound ones.
	maxMessageStreams = 128
	// maxMessageStreamsPerPeer leaves room for a stream that the peer has already given up.
	maxMessageStreamsPerPeer = 2
	// The delays before a stream is reopened, if the server has responded on the last one or not.
	reopenDelay, reopenFailedDelay = time.Second, 30 * time.Second
)

const faultMessageStream = "malformed frame on a message stream"

// messageStreams holds the state of a node's message streams.
type messageStreams struct {
	draining context.Context // done when the inbound streams are to end
	drain    context.CancelFunc
	// handlers is separate from the limit of routed messages, which the core enforces.
	handlers *msgstream.Slots

	mu       sync.Mutex
	outbound map[idspace.ID]*outboundStream // an ended stream remains until it may be reopened
	perPeer  map[peer.ID]int                // number of inbound streams; no zeros
	served   int                            // their total
}

type outboundStream struct {
	*msgstream.Client
	abort context.CancelFunc
}

func newMessageStreams(cfg Config) *messageStreams {
	draining, drain := context.WithCancel(context.Background())
	return &messageStreams{
		draining: draining, drain: drain, handlers: msgstream.NewSlots(cfg.Handlers / 4),
		outbound: map[idspace.ID]*outboundStream{}, perPeer: map[peer.ID]int{},
	}
}

// SendOnStream sends a message to a server of its object on a message stream, and waits for the
// outcome. If it returns nil and no error, the message was not delivered and should be routed; the
// stream may still be opening. After an error, it may have been delivered. ctx must have a
// deadline.
func (n *Node) SendOnStream(ctx context.Context, to env.Replica, req *env.SendRequest) (*env.Outcome, error) {
	// Signatures and Forward handlers exist for the sake of intermediate nodes.
	if n.cfg.RoutedOnly || req.Signed || to.Server == n.self || len(to.Routers) > 0 || n.apps.hasForward(req.App) || ctx.Err() != nil {
		return nil, nil
	}
	stream := n.messageStreamTo(to)
	if stream == nil {
		return nil, nil
	}
	start := time.Now()
	deadline, _ := ctx.Deadline()
	reply, err := stream.Send(ctx, &msgstream.Message{
		ID: rand.Uint64(), Timeout: deadline.Sub(start), GUID: req.Key, App: req.App, Span: req.Span, Payload: req.Payload,
	})
	switch {
	case errors.Is(err, msgstream.ErrNotDelivered):
		return nil, nil
	case errors.Is(err, msgstream.ErrBroken) && n.jobs.Context().Err() != nil:
		return nil, ErrClosed
	case errors.Is(err, msgstream.ErrBroken):
		return &env.Outcome{Status: env.MaybeDelivered, Replica: to}, nil
	case err != nil:
		return nil, err
	}
	out := &env.Outcome{
		Status: env.OK, Replica: to, Path: []idspace.ID{n.self, to.Server}, RTT: time.Since(start), Reply: reply.Payload, Error: reply.Error,
	}
	if len(req.Span) > 0 {
		out.Ways = []env.Way{{Answered: n.clock.of(time.Now()), Hops: []*wire.HopNote{
			{Node: out.Path[0][:], RttUs: uint64(min(to.RTT, out.RTT).Microseconds())}, {Node: out.Path[1][:], Rule: wire.Rule_RULE_ROOT},
		}}}
	}
	return out, nil
}

// messageStreamTo returns the stream to a server, and starts to open one if there is none. It
// returns nil if there are too many.
func (n *Node) messageStreamTo(to env.Replica) *outboundStream {
	m := n.messageStreams
	m.mu.Lock()
	defer m.mu.Unlock()
	if stream := m.outbound[to.Server]; stream != nil || len(m.outbound) >= maxMessageStreams {
		return stream
	}
	ctx, abort := context.WithCancel(n.jobs.Context())
	stream := &outboundStream{msgstream.NewClient(to.RTT), abort}
	m.outbound[to.Server] = stream
	n.jobs.Go(func() {
		delay := reopenFailedDelay
		if n.runMessageStream(ctx, stream.Client, to) {
			delay = reopenDelay
		}
		abort()
		job.Sleep(n.jobs.Context(), delay)
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.outbound, to.Server)
	})
	return stream
}

// runMessageStream opens a stream and runs c on it. It reports whether the server has responded.
func (n *Node) runMessageStream(ctx context.Context, c *msgstream.Client, to env.Replica) bool {
	s, err := n.openSession(ctx, messageStreamApp, idspace.ID{}, n.finder(to.Server, to.Record))
	if err != nil {
		return false
	}
	if s.Conn().Stat().Limited { // A relay could cut the stream off with messages in flight.
		s.Reset()
		return false
	}
	return c.Run(ctx, s)
}

// abort fails the messages in flight to a server that has died.
func (m *messageStreams) abort(server idspace.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if stream := m.outbound[server]; stream != nil {
		stream.abort()
	}
}

// DrainMessageStreams asks the peers to end their message streams to this node as soon as they have
// all replies, and refuses new ones. It does not block.
func (n *Node) DrainMessageStreams() { n.messageStreams.drain() }

// count adds delta to the number of inbound streams from p, unless that would exceed a limit.
func (m *messageStreams) count(p peer.ID, delta int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.served+delta > maxMessageStreams || m.perPeer[p]+delta > maxMessageStreamsPerPeer {
		return false
	}
	m.served += delta
	if m.perPeer[p] += delta; m.perPeer[p] == 0 {
		delete(m.perPeer, p)
	}
	return true
}

// inboundCount returns the number of inbound streams.
func (m *messageStreams) inboundCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.served
}

// serveMessageStream is the Session handler of messageStreamApp.
func (n *Node) serveMessageStream(_ context.Context, _ idspace.ID, s network.Stream) {
	m, p := n.messageStreams, s.Conn().RemotePeer()
	if n.cfg.RoutedOnly || m.draining.Err() != nil || !m.count(p, 1) {
		s.Reset()
		return
	}
	defer m.count(p, -1)
	if err := msgstream.Serve(m.draining, s, streamReceiver{n, p, records.IDOf(p)}); errors.Is(err, msgstream.ErrMalformed) {
		n.counts.faults.add(faultMessageStream)
	}
}

// A streamReceiver implements msgstream.Handler for the messages of one peer.
type streamReceiver struct {
	*Node
	peer peer.ID
	from idspace.ID
}

// Accept accepts the messages to objects that this node publishes. Asking the core costs one visit
// to the event loop per batch, and ensures that no message is accepted after a withdrawal.
func (r streamReceiver) Accept(batch []msgstream.Message, accepted []bool) {
	if !r.cfg.allows(r.peer) {
		return
	}
	r.Inspect(func(core *node.Node) {
		for i, m := range batch {
			accepted[i] = core.Publishes(pointers.Key{GUID: m.GUID, App: m.App})
		}
	})
}

func (r streamReceiver) Start(lease context.Context, m msgstream.Message, reply func(*msgstream.Reply)) bool {
	h := r.apps.handler(m.App)
	if h.Deliver == nil || !r.messageStreams.handlers.TryAcquire(r.from, m.App) {
		return false
	}
	task := r.apps.runningMessages.Begin()
	end := func() {
		r.messageStreams.handlers.Release(r.from, m.App)
		r.apps.runningMessages.End(task)
	}
	started := r.jobs.Go(func() {
		defer end() // The slot also bounds the replies that wait to be written.
		ctx, cancel := context.WithTimeout(r.jobs.Context(), m.Timeout)
		defer cancel()
		if lease.Done() != nil {
			defer context.AfterFunc(lease, cancel)()
		}
		payload, err := r.apps.callHandler(ctx, h, Inbound{
			From: r.from, By: r.from, App: m.App, GUID: m.GUID, Key: r.self, Call: env.Call(m.ID), ID: m.ID, Span: m.Span, Payload: m.Payload,
		})
		var result *msgstream.Reply
		if ctx.Err() == nil { // As on the routed path, a late reply is dropped.
			result = new(msgstream.Reply)
			result.Payload, result.Error = handlerResult(payload, err)
		}
		reply(result)
	})
	if !started {
		end()
	}
	return started
}
