package p2p

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/msgstream"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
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
	// declineRetryDelay is the delay that a caller is advised to wait after a declined message.
	declineRetryDelay = time.Second
)

const faultMessageStream = "malformed frame on a message stream"

// MessageStreams sends and serves the messages that bypass the core. There is at most one stream to
// each server, and a message that may have been delivered is never left to be routed. It is safe
// for concurrent use.
type MessageStreams struct {
	messageStreamsConfig

	draining context.Context // done when the inbound streams are to end
	drain    context.CancelFunc
	// handlers is separate from the limit of routed messages, which the core enforces.
	handlers *msgstream.Slots

	mu       sync.Mutex
	outbound map[idspace.ID]*outboundStream // an ended stream remains until it may be reopened
	perPeer  map[peer.ID]int                // number of inbound streams; no zeros
	served   int                            // their total
}

type messageStreamsConfig struct {
	cfg    *Config
	self   idspace.ID
	clock  clock
	jobs   *job.Group
	counts *counts
	apps   *Apps
	open   func(context.Context, env.Replica) (network.Stream, error)
	accept func(batch []msgstream.Message, accepted []bool) // see msgstream.Handler
}

type outboundStream struct {
	*msgstream.Client
	abort context.CancelFunc
}

func newMessageStreams(c messageStreamsConfig) *MessageStreams {
	draining, drain := context.WithCancel(context.Background())
	return &MessageStreams{
		messageStreamsConfig: c, draining: draining, drain: drain, handlers: msgstream.NewSlots(c.cfg.Handlers / 4),
		outbound: map[idspace.ID]*outboundStream{}, perPeer: map[peer.ID]int{},
	}
}

// Send sends a message to a server of its object on a message stream, and waits for the
// outcome. If it returns nil and no error, the message was not delivered and should be routed; the
// stream may still be opening. After an error, it may have been delivered. ctx must have a
// deadline.
func (m *MessageStreams) Send(ctx context.Context, to env.Replica, req *env.SendRequest) (*env.Outcome, error) {
	// Signatures and Forward handlers exist for the sake of intermediate nodes.
	if m.cfg.RoutedOnly || req.Signed || to.Server == m.self || len(to.Routers) > 0 || m.apps.hasForward(req.App) || ctx.Err() != nil {
		return nil, nil
	}
	stream := m.streamTo(to)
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
	case errors.Is(err, msgstream.ErrBroken) && m.jobs.Context().Err() != nil:
		return nil, ErrClosed
	case errors.Is(err, msgstream.ErrBroken):
		return &env.Outcome{Status: env.MaybeDelivered, Replica: to}, nil
	case err != nil:
		return nil, err
	case reply.Declined:
		return &env.Outcome{
			Status: env.Busy, Replica: to, Declined: true, PeerBusy: true, Error: "the message was declined", RetryAfter: job.Jitter(declineRetryDelay),
		}, nil
	}
	out := &env.Outcome{
		Status: env.OK, Replica: to, Path: []idspace.ID{m.self, to.Server}, RTT: time.Since(start), Reply: reply.Payload, Error: reply.Error,
	}
	if len(req.Span) > 0 {
		out.Ways = []env.Way{{Answered: m.clock.of(time.Now()), Hops: []*wire.HopNote{
			{Node: out.Path[0][:], RttUs: uint64(min(to.RTT, out.RTT).Microseconds())}, {Node: out.Path[1][:], Rule: wire.Rule_RULE_ROOT},
		}}}
	}
	return out, nil
}

// streamTo returns the stream to a server, and starts to open one if there is none. It
// returns nil if there are too many.
func (m *MessageStreams) streamTo(to env.Replica) *outboundStream {
	m.mu.Lock()
	defer m.mu.Unlock()
	if stream := m.outbound[to.Server]; stream != nil || len(m.outbound) >= maxMessageStreams {
		return stream
	}
	ctx, abort := context.WithCancel(m.jobs.Context())
	stream := &outboundStream{msgstream.NewClient(to.RTT), abort}
	m.outbound[to.Server] = stream
	m.jobs.Go(func() {
		delay := reopenFailedDelay
		if m.run(ctx, stream.Client, to) {
			delay = reopenDelay
		}
		abort()
		job.Sleep(m.jobs.Context(), delay)
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.outbound, to.Server)
	})
	return stream
}

func (d *StreamDialer) openMessageStream(ctx context.Context, to env.Replica) (network.Stream, error) {
	return d.openSession(ctx, messageStreamApp, idspace.ID{}, d.finder(to.Server, to.Record))
}

// run opens a stream and runs c on it. It reports whether the server has responded.
func (m *MessageStreams) run(ctx context.Context, c *msgstream.Client, to env.Replica) bool {
	s, err := m.open(ctx, to)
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
func (m *MessageStreams) abort(server idspace.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if stream := m.outbound[server]; stream != nil {
		stream.abort()
	}
}

// Drain asks the peers to end their message streams to this node as soon as they have
// all replies, and refuses new ones. It does not block.
func (m *MessageStreams) Drain() { m.drain() }

// count adds delta to the number of inbound streams from p, unless that would exceed a limit.
func (m *MessageStreams) count(p peer.ID, delta int) bool {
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
func (m *MessageStreams) inboundCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.served
}

// serve is the Session handler of messageStreamApp.
func (m *MessageStreams) serve(_ context.Context, _ idspace.ID, s network.Stream) {
	p := s.Conn().RemotePeer()
	if m.cfg.RoutedOnly || m.draining.Err() != nil || !m.count(p, 1) {
		s.Reset()
		return
	}
	defer m.count(p, -1)
	if err := msgstream.Serve(m.draining, s, streamReceiver{m, p, records.IDOf(p)}); errors.Is(err, msgstream.ErrMalformed) {
		m.counts.faults.add(faultMessageStream)
	}
}

// A streamReceiver implements msgstream.Handler for the messages of one peer.
type streamReceiver struct {
	*MessageStreams
	peer peer.ID
	from idspace.ID
}

func (r streamReceiver) Accept(batch []msgstream.Message, accepted []bool) {
	if r.cfg.allows(r.peer) {
		r.accept(batch, accepted)
	}
}

func (r streamReceiver) Start(m msgstream.Message, reply func(*msgstream.Reply)) context.CancelFunc {
	h := r.apps.handler(m.App)
	if h.Deliver == nil || !r.handlers.TryAcquire(r.from, m.App) {
		return nil
	}
	task := r.apps.running.Begin()
	ctx, cancel := context.WithTimeout(r.jobs.Context(), m.Timeout)
	end := func() {
		cancel()
		r.handlers.Release(r.from, m.App)
		r.apps.running.End(task)
	}
	started := r.jobs.Go(func() {
		defer end() // The slot also bounds the replies that wait to be written.
		payload, err := r.apps.callHandler(ctx, h, Inbound{
			From: r.from, By: r.from, Authenticated: true, App: m.App, GUID: m.GUID, Key: r.self, ID: m.ID, Span: m.Span, Payload: m.Payload,
		})
		var result *msgstream.Reply
		if ctx.Err() == nil { // As on the routed path, a late reply is dropped.
			result = new(msgstream.Reply)
			result.Payload, result.Error = handlerResult(payload, err)
			result.Declined = errors.Is(err, ErrDeclined)
		}
		reply(result)
	})
	if !started {
		end()
		return nil
	}
	return cancel
}
