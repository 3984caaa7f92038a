package fanout

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/crypto"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/lru"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

var logger = log.Logger("tapestry/pub")

// A Service sends messages to all servers of an object, and receives such messages for the
// applications of this node. It is safe for concurrent use.
type Service struct {
	group        *job.Group
	node         sender
	cfg          Config
	inbox        *inbox
	last         lru.Cache[string, audience] // recipients of the last message to each object
	unresponsive unresponsiveSet
	repairs      repairQueue
	outbox       outbox
	orders       orders
	copies       copies
	rounds       atomic.Uint64
	pushes       *rate.Limiter
	lastFailure  atomic.Pointer[time.Time] // see NeighborFailed

	queriedObjects   *semaphore.Weighted // see maxQueriedObjects
	repairMulticasts *semaphore.Weighted // see maxRepairMulticasts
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

// errStopped is the reply of a node whose Service has stopped.
var errStopped = errors.New("the node has left")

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
	last, err := lru.New[string, audience](maxAudiences)
	if err != nil {
		panic(err) // maxAudiences is positive
	}
	in, err := openInbox(ctx, cfg.Datastore, cfg.Prefix)
	if err != nil {
		return nil, overlay.DatastoreError(err)
	}
	s := &Service{
		outbox: outbox{streams: map[object]*outStream{}}, orders: orders{streams: map[stream]*order{}},
		copies: copies{added: job.NewSignal(), streams: map[stream]*rumor{}}, pushes: rate.NewLimiter(pushRate, pushRate),
		group: job.NewGroup(), node: sender{n}, cfg: cfg, last: last, inbox: in,
		repairs: repairQueue{added: job.NewSignal(), maxBytes: cfg.RepairBytes, draining: make(map[backlogKey]bool), querying: make(map[object]bool)},

		queriedObjects:   semaphore.NewWeighted(maxQueriedObjects),
		repairMulticasts: semaphore.NewWeighted(maxRepairMulticasts),
	}
	s.repairs.dropped = s.release
	return s, nil
}

// Start registers the handlers and starts the background work.
func (s *Service) Start() {
	ctx, merge := s.group.Context(), func(a, b []byte) ([]byte, error) { return mergeAnswers(a, b), nil }
	s.node.Handle(app, overlay.Handler{Deliver: s.handle})
	s.node.HandleMerge(app, merge)
	if s.cfg.Key != nil {
		s.node.Handle(gossipApp, overlay.Handler{Deliver: s.handleGossip})
		s.node.HandleMerge(gossipApp, merge)
		s.group.Go(func() { s.gossip(ctx) })
	}
	s.group.Go(func() { s.repair(ctx) })
	s.group.Go(func() {
		for job.Sleep(ctx, time.Minute) {
			s.inbox.sweep(ctx)
			s.outbox.sweep()
			s.orders.sweep()
		}
	})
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
		Lacking: slices.Concat(x.Lacking, y.Lacking),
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
	payload = bytes.Clone(payload) // The payload may be resent after the call returns.
	m := &wire.ServersMessage{Guid: key.GUID[:], App: key.App, Payload: payload}
	object := string(m.Guid) + m.App
	d := &delivery{
		sender: s.node, unresponsive: &s.unresponsive, afterFailure: s.afterFailure, message: m, began: time.Now(),
		expires: time.Now().Add(MaxSendTime + s.cfg.RepairTime),
		servers: make(map[idspace.ID]*recipient), handled: make(map[wire.ServerRef]bool),
	}
	if s.cfg.RepairTime < 2*repairInterval || s.cfg.RepairBytes < len(m.Payload)+deliveryOverhead+recipientOverhead {
		d.unresponsive = new(unresponsiveSet) // No repair follows, so no server may be skipped.
	}
	if last, ok := s.last.Get(object); ok {
		d.startWith(last)
	}
	d.offer = func(id idspace.ID, wants spans) { s.offer(id, d.object(), wants) }
	s.begin(d)
	timeouts := job.Backoff{Min: minRoundTimeout, Max: maxRoundTimeout}
	for {
		timeout := timeouts.Next()
		began := time.Now()
		if err := d.round(ctx, timeout); err != nil {
			s.abandon(d)
			return Report{}, overlay.Cause(err)
		}
		if timeout > minRoundTimeout {
			d.giveUp(began)
		}
		if (d.listed && d.awaited() == 0) || !job.Sleep(ctx, timeout/4) {
			break
		}
	}
	switch {
	case s.group.Context().Err() != nil:
		s.abandon(d)
		return Report{}, overlay.ErrLeft
	case !d.listed:
		s.abandon(d)
		return Report{}, overlay.ErrUnknown
	}
	all := d.result()
	s.last.Add(object, d.audience())
	if end := time.Now().Add(s.cfg.RepairTime); end.Before(d.expires) { // Servers rely on the earlier time.
		d.expires = end
	}
	s.end(d, d.needsRepair())
	s.repairs.add(d)
	return all, nil
}

// abandon ends a call that has failed. Some servers may have got the message, and relay it.
func (s *Service) abandon(d *delivery) {
	d.listed, d.expires = false, time.Now().Add(min(time.Until(d.expires), s.cfg.RepairTime))
	s.end(d, d.needsRepair() && len(d.handled) > 0)
	if len(d.handled) > 0 {
		s.repairs.add(d)
	}
}

// round queries the roots, and sends the message to all servers that have not answered yet.
func (d *delivery) round(ctx context.Context, timeout time.Duration) error {
	q := overlay.QueryServers(ctx, d, pointers.Key{GUID: wire.ID(d.message.Guid), App: d.message.App}, timeout)
	defer q.Stop()
	began := time.Now()
	rootRTT := make(chan time.Duration, 1)
	go func() {
		<-q.Decided
		rootRTT <- time.Since(began)
	}()
	// Do not wait for the roots before sending to the servers already known.
	d.sendPending(ctx, timeout)
	d.rootRTT = <-rootRTT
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
		d.sendPending(ctx, timeout)
	}
	return nil
}
