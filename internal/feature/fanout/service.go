package fanout

import (
	"bytes"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/crypto"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var logger = log.Logger("tapestry/pub")

// A Service sends messages to all servers of an object, and receives such messages for the
// applications of this node. It is safe for concurrent use.
type Service struct {
	group        *job.Group
	node         sender
	cfg          Config
	inbox        *inbox
	last         lru.Cache[object, audience] // recipients of the last message to each object
	unresponsive unresponsiveSet
	heard        lru.Cache[messageKey, time.Time] // when each run of a sender was last heard, or answered
	rounds       atomic.Uint64
	pushes       *rate.Limiter
	lastFailure  atomic.Pointer[time.Time] // see NeighborFailed

	queriedObjects   *semaphore.Weighted // see maxQueriedObjects
	repairMulticasts *semaphore.Weighted // see maxRepairMulticasts
	runningRounds    *semaphore.Weighted // see maxRounds

	mu     sync.Mutex
	outbox map[object]*outStream
	lines  map[stream]*line
	queued map[messageKey]*turn // the messages in lines whose handlers have not started
	room   int                  // see queue
	calls  uint64               // counts the calls of Send
	buffer buffer
	run    uint32 // changes when this node gives up a message, so that its servers stand in
}

// Config configures a Service.
type Config struct {
	Self      idspace.ID
	Network   string
	Key       crypto.PrivKey      // without it, messages are neither ordered nor relayed
	Neighbors func() []idspace.ID // required with Key
	Datastore datastore.Batching  // nil disables persistence
	Prefix    string              // of the keys in Datastore
	// RepairTime is how long after Send has returned a message is offered to servers that lack it,
	// and RepairBytes limits the memory for such messages.
	RepairTime  time.Duration
	RepairBytes int
}

// MaxRepairTime is the limit of Config.RepairTime.
const MaxRepairTime = 10 * time.Minute

// app is the reserved application that carries the messages.
const app = "/tapestry/to-servers"

const (
	// MaxSendTime bounds a call of Send.
	MaxSendTime = time.Minute
	// The timeout of a delivery round starts at minRoundTimeout and doubles up to maxRoundTimeout.
	minRoundTimeout = 3 * time.Second
	maxRoundTimeout = 10 * time.Second
	// lateRootTimeout is how long a round waits for the roots beyond a quorum, after a failure.
	lateRootTimeout = time.Second
)

// Open returns a Service that knows the messages received in an earlier run. It does not call n.
func Open(ctx context.Context, n Node, cfg Config) (*Service, error) {
	in, err := openInbox(ctx, cfg.Datastore, cfg.Prefix)
	if err != nil {
		return nil, overlay.DatastoreError(err)
	}
	return &Service{
		group: job.NewGroup(), node: sender{n, semaphore.NewWeighted(maxSends)}, cfg: cfg, inbox: in, run: rand.Uint32(), last: lru.MustNew[object, audience](maxAudiences),
		heard: lru.MustNew[messageKey, time.Time](maxStreams), unresponsive: unresponsiveSet{lru.MustNew[idspace.ID, time.Time](maxStreams)},
		outbox: map[object]*outStream{}, lines: map[stream]*line{}, queued: map[messageKey]*turn{}, room: maxQueuedBytes,
		pushes: rate.NewLimiter(pushRate, pushRate), buffer: buffer{added: job.NewSignal(), streams: map[stream]*keptStream{}},

		queriedObjects:   semaphore.NewWeighted(maxQueriedObjects),
		repairMulticasts: semaphore.NewWeighted(maxRepairMulticasts),
		runningRounds:    semaphore.NewWeighted(maxRounds),
	}, nil
}

// Start registers the handlers and starts the background work.
func (s *Service) Start() {
	ctx, merge := s.group.Context(), func(a, b []byte) ([]byte, error) { return mergeAnswers(a, b), nil }
	s.node.Handle(app, overlay.Handler{Deliver: s.handle})
	s.node.HandleMerge(app, merge)
	if s.cfg.Key != nil {
		s.node.Handle(gossipApp, overlay.Handler{Deliver: s.handleGossip})
		s.node.HandleMerge(gossipApp, merge)
	}
	s.group.Go(func() { s.repair(ctx) })
	s.group.Go(func() {
		for job.Sleep(ctx, time.Minute) {
			s.inbox.sweep(ctx)
			s.mu.Lock()
			forgetIdle(s.lines, func(l *line) bool { return l.isIdle(time.Now()) })
			forgetIdle(s.outbox, func(st *outStream) bool { return time.Since(st.used) > streamTTL })
			s.mu.Unlock()
		}
	})
}

// forgetIdle makes room for new streams. A loss can be counted only while both ends know the
// stream, so age alone is no reason to forget it.
func forgetIdle[K comparable, V any](streams map[K]V, isIdle func(V) bool) {
	maps.DeleteFunc(streams, func(_ K, v V) bool { return len(streams) > maxStreams/2 && isIdle(v) })
}

// Stop aborts running calls of Send, and waits for the background work and for running handlers.
func (s *Service) Stop() { s.group.Stop() }

const (
	// maxRefBytes limits the server references in a merged answer. Above the limit the answer only
	// counts the servers.
	maxRefBytes = 56 << 10
	// maxLackingBytes limits the IDs of servers that a merged answer lists as lacking the message. If
	// the list is full, the sender retries the whole subtree.
	maxLackingBytes = 16 << 10
)

// mergeAnswers merges two encoded ServersAnswers at an inner node of the multicast tree. It never
// fails, because one malformed answer must not invalidate the answers of all other nodes.
func mergeAnswers(a, b []byte) []byte {
	x, y := readAnswer(a), readAnswer(b)
	both := &wire.ServersAnswer{
		Handled: slices.Concat(x.Handled, y.Handled), MoreHandled: x.MoreHandled + y.MoreHandled,
		Failed: slices.Concat(x.Failed, y.Failed), MoreFailed: x.MoreFailed + y.MoreFailed,
		Lacking: slices.Concat(x.Lacking, y.Lacking), WorkMs: max(x.WorkMs, y.WorkMs),
	}
	both.Lacking = both.Lacking[:min(len(both.Lacking), maxLackingBytes/idspace.Size*idspace.Size)]
	if len(both.Handled)+len(both.Failed)+len(both.Lacking) > maxRefBytes {
		both.MoreHandled += uint32(len(wire.ServerRefs(both.Handled)))
		both.MoreFailed += uint32(len(wire.ServerRefs(both.Failed)))
		both.Handled, both.Failed = nil, nil
	}
	return wire.Pack(both)
}

// readAnswer decodes an answer. A malformed answer is treated as empty, which its sender could also
// have sent.
func readAnswer(packed []byte) *wire.ServersAnswer {
	if m, err := wire.Unpack(packed, new(wire.ServersAnswer)); err == nil {
		return m
	}
	return new(wire.ServersAnswer)
}

// Send sends payload to all servers of an object, and returns when all have answered or ctx is
// done. It stops waiting for a silent server after two rounds. The repair loop then delivers the
// message to unresponsive servers that recover within Config.RepairTime.
func (s *Service) Send(ctx context.Context, key pointers.Key, payload []byte) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, MaxSendTime)
	defer cancel()
	defer context.AfterFunc(s.group.Context(), cancel)()
	m := &wire.ServersMessage{Guid: key.GUID[:], App: key.App, Payload: bytes.Clone(payload)} // It may be resent after the call.
	m.Nested = ctx.Value(nestedKey{}) != nil
	d := &delivery{
		sender: s.node, object: object(key), unresponsive: s.unresponsive, afterFailure: s.afterFailure, offer: s.offer,
		keptMessage: &keptMessage{message: m, began: time.Now(), expires: time.Now().Add(MaxSendTime + s.cfg.RepairTime)},
		servers:     make(map[idspace.ID]*recipient), handled: make(map[wire.ServerRef]bool),
	}
	if s.cfg.RepairTime < 2*repairInterval || !s.canKeep(m) {
		d.unresponsive = unresponsiveSet{lru.MustNew[idspace.ID, time.Time](wire.MaxServers)} // No repair follows, so no server may be skipped.
	}
	if last, ok := s.last.Get(d.object); ok {
		d.startWith(last)
	}
	deadline, _ := ctx.Deadline()
	s.begin(d, time.Until(deadline))
	defer time.AfterFunc(noticeDelay, func() { s.noteLong(d) }).Stop()
	err := s.deliver(ctx, d)
	expires := time.Now().Add(s.cfg.RepairTime)
	var report Report
	if err == nil {
		report = d.result()
		s.last.Add(d.object, d.audience())
	} else {
		d.listed = false
		if !d.arrived {
			expires = time.Time{} // Only the servers that have got it, if any, pass it on.
		}
	}
	s.end(d, expires)
	return report, err
}

// deliver runs rounds until d waits for nobody, or ctx is done.
func (s *Service) deliver(ctx context.Context, d *delivery) error {
	backoff := job.Backoff{Min: minRoundTimeout, Max: maxRoundTimeout}
	for {
		timeout, began := backoff.Next(), time.Now()
		err := s.round(ctx, d, timeout)
		s.progress(d)
		if err != nil {
			return overlay.Cause(err)
		}
		d.rounds++
		if d.rounds > 1 {
			d.giveUp(began)
		}
		if (d.listed && d.awaited() == 0) || !job.Sleep(ctx, timeout/4) {
			break
		}
	}
	switch {
	case s.group.Context().Err() != nil:
		return overlay.ErrLeft
	case !d.listed:
		return overlay.ErrUnknown
	}
	return nil
}

// round queries the roots, and sends the message to all servers that have not answered yet.
func (s *Service) round(ctx context.Context, d *delivery, timeout time.Duration) error {
	q := overlay.QueryServers(ctx, d, pointers.Key(d.object), timeout)
	defer q.Stop()
	began := time.Now()
	var known sync.WaitGroup // Do not wait for the roots before sending to the servers already known.
	known.Go(func() { d.sendPending(ctx, timeout) })
	<-q.Decided
	d.rootRTT = time.Since(began)
	known.Wait()
	for pass := range 2 { // The second pass picks up roots that replied late.
		if pass > 0 && (d.noServers() || d.afterFailure(time.Now().Add(-unresponsiveTTL))) {
			// A root that has a doubt, or has replaced a failed one, may lack servers.
			q.AwaitAll(lateRootTimeout)
		}
		replies, err := q.Results()
		if err != nil {
			return err
		}
		d.applyRootReplies(replies)
		if pass > 0 && d.listed && d.noServers() {
			return q.MissError(replies, d.Doubt())
		}
		if d.awaited() > 0 {
			s.progress(d)
		}
		d.sendPending(ctx, timeout)
	}
	return nil
}
