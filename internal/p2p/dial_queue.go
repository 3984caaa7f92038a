package p2p

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/quic-go/quic-go"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A dialQueue runs a dial.Scheduler in real time. It is safe for concurrent use.
type dialQueue struct {
	clock clock
	// ranked returns the addresses at which the host dials a node, with their delays.
	ranked func(idspace.ID) []network.AddrDelay
	causes lru.Cache[idspace.ID, error] // of the last failed dials
	jobs   *job.Group
	timer  *time.Timer

	mu        sync.Mutex
	scheduler *dial.Scheduler
	turns     map[*dial.Dial]*turn // until they are done
}

// A turn is the place of one dial in a dialQueue.
type turn struct {
	to    idspace.ID
	dial  *dial.Dial    // nil if the contact is in backoff
	ready chan struct{} // closed when it may start, or the peer has connected by itself
	// abandon ends a handshake in flight. It is guarded by dialQueue.mu, and may be nil.
	abandon context.CancelFunc
}

func newDialQueue(cfg *Config, ranked func(idspace.ID) []network.AddrDelay, c clock, jobs *job.Group) *dialQueue {
	return &dialQueue{
		clock: c, ranked: ranked, causes: lru.MustNew[idspace.ID, error](dial.MaxBackoffs), jobs: jobs, timer: time.NewTimer(0), turns: map[*dial.Dial]*turn{},
		scheduler: dial.New(cfg.Dials, cfg.DialTimeout, rand.New(randomSource(cfg.Seed))),
	}
}

// rankedAddrs returns dialQueue.ranked for a host.
func rankedAddrs(h nodehost.Host, book *records.Book) func(idspace.ID) []network.AddrDelay {
	return func(id idspace.ID) []network.AddrDelay {
		p, _ := book.Peer(id)
		return h.RankedAddrsOf(p)
	}
}

// run starts the dials that become due, until the node closes.
func (q *dialQueue) run() {
	defer q.timer.Stop()
	for {
		select {
		case <-q.timer.C:
			q.update(func(*dial.Scheduler, mono.Time) {})
		case <-q.jobs.Done():
			return
		}
	}
}

// update reports an event to the scheduler, and starts the dials that are due.
func (q *dialQueue) update(event func(*dial.Scheduler, mono.Time)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.clock.now()
	event(q.scheduler, now)
	start, next := q.scheduler.Poll(now)
	for _, d := range start {
		close(q.turns[d].ready)
	}
	if next != 0 {
		q.timer.Reset(next.Sub(now))
	}
}

// request queues a dial. The turn must be used by perform, or else skipped.
func (q *dialQueue) request(to idspace.ID, p env.Priority) *turn {
	t := &turn{to: to, ready: make(chan struct{})}
	q.update(func(s *dial.Scheduler, now mono.Time) {
		t.dial = s.Request(now, to, p)
		if t.dial == nil {
			close(t.ready)
		} else {
			q.turns[t.dial] = t
		}
	})
	return t
}

// search implements rejoin.Dialer.Search. It returns without a call of run if the node closes.
func (q *dialQueue) search(r dial.Search, run func(context.Context) (handshakes int, reached bool)) {
	t := &turn{ready: make(chan struct{})}
	q.update(func(s *dial.Scheduler, _ mono.Time) {
		t.dial = s.Search(r)
		q.turns[t.dial] = t
	})
	select {
	case <-t.ready:
	case <-q.jobs.Done():
		return
	}
	ctx, cancel := context.WithTimeout(q.jobs.Context(), t.dial.Timeout)
	defer cancel()
	handshakes, reached := run(ctx)
	t.dial.Handshakes = handshakes
	if reached || handshakes == 0 {
		q.done(t.dial, dial.Connected)
	} else {
		q.done(t.dial, dial.TimedOut)
	}
}

func (q *dialQueue) skip(t *turn) {
	if t.dial != nil {
		q.done(t.dial, dial.Canceled)
	}
}

func (q *dialQueue) done(d *dial.Dial, r dial.Result) {
	q.update(func(s *dial.Scheduler, now mono.Time) {
		delete(q.turns, d)
		s.Done(now, d, r)
	})
}

// A handshake contacts a host. It need not leave a connection.
type handshake func(context.Context) (network.Conn, error)

// do waits for a turn, and performs h.
func (q *dialQueue) do(ctx context.Context, to idspace.ID, p env.Priority, h handshake) error {
	t := q.request(to, p)
	select {
	case <-t.ready:
		return q.perform(ctx, t, h)
	case <-ctx.Done():
		q.skip(t)
		return ctx.Err()
	}
}

// perform uses a turn that is ready. It also succeeds if the peer connects by itself meanwhile.
// During a backoff it returns the error that has caused it.
func (q *dialQueue) perform(ctx context.Context, t *turn, h handshake) error {
	if t.dial == nil {
		if cause, ok := q.causes.Get(t.to); ok {
			return cause
		}
		return swarm.ErrDialBackoff
	}
	if !t.dial.Started() {
		q.skip(t)
		return nil
	}
	dialing, cancel := context.WithTimeout(ctx, t.dial.Timeout)
	defer cancel()
	q.mu.Lock()
	t.abandon = cancel
	q.mu.Unlock()
	began := time.Now()
	c, err := h(dialing)
	took, ranked := time.Since(began), q.ranked(t.to)
	result := resultOf(c, err, took-rankingDelay(c, ranked))
	if err != nil && result != dial.Canceled {
		t.dial.Handshakes = countHandshakes(ranked, took)
		q.causes.Add(t.to, err)
		if trace := q.scheduler.Trace; trace != nil {
			trace("dial-error", t.to, strconv.Quote(err.Error()))
		}
	}
	q.done(t.dial, result)
	if dialing.Err() == context.Canceled && ctx.Err() == nil {
		return nil
	}
	return err
}

// rankingDelay returns how long libp2p may have waited for other addresses before it dialed that of
// c, which may be nil. It is no sign of congestion.
func rankingDelay(c network.Conn, ranked []network.AddrDelay) time.Duration {
	for _, a := range ranked {
		if c != nil && a.Addr.Equal(c.RemoteMultiaddr()) {
			return a.Delay
		}
	}
	return 0
}

// countHandshakes returns the number of IP addresses of other computers that a dial has tried in
// the time that it took.
func countHandshakes(ranked []network.AddrDelay, took time.Duration) int {
	var ips []netip.Addr
	for _, a := range ranked {
		if ip := addrs.IP(a.Addr); a.Delay <= took && !ip.IsLoopback() && !addrs.IsRelayed(a.Addr) && !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	return len(ips)
}

// abandonDelay is how long a dial continues after its peer has connected. The peer may be using the
// connection of that dial already, and have abandoned its own.
const abandonDelay = 100 * time.Millisecond

// connected ends the backoff and the dials of a node that has a direct connection. libp2p would let
// a dial run on, and the frames for the node would wait for it.
func (q *dialQueue) connected(id idspace.ID, inbound bool) {
	q.update(func(s *dial.Scheduler, now mono.Time) {
		s.ClearBackoff(id)
		if inbound {
			s.Accepted(now)
		}
		for d, t := range q.turns {
			switch {
			case d.To != id || d.Search:
			case t.isWaiting():
				s.Done(now, d, dial.Canceled)
				close(t.ready)
			case t.abandon != nil:
				time.AfterFunc(abandonDelay, t.abandon)
			}
		}
	})
}

func (q *dialQueue) clearBackoff(id idspace.ID) {
	q.update(func(s *dial.Scheduler, _ mono.Time) { s.ClearBackoff(id) })
}

func (q *dialQueue) raise(t *turn, p env.Priority) {
	q.update(func(*dial.Scheduler, mono.Time) { t.dial.Raise(p) })
}

func (q *dialQueue) affords(id idspace.ID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.scheduler.Affords(q.clock.now(), id)
}

func (q *dialQueue) congested() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.scheduler.Congested(q.clock.now())
}

// isWaiting reports whether t, which may be nil, has yet to become ready.
func (t *turn) isWaiting() bool {
	if t == nil {
		return false
	}
	select {
	case <-t.ready:
		return false
	default:
		return true
	}
}

const (
	// maxHandshakeDelay is how much longer than its round trip a prompt QUIC handshake may take. A
	// retransmission adds more.
	maxHandshakeDelay = 100 * time.Millisecond
	// slowHandshake is TCP's first retransmission timeout.
	slowHandshake = time.Second
)

// resultOf classifies the end of a handshake. c may be nil.
func resultOf(c network.Conn, err error, took time.Duration) dial.Result {
	var q *quic.Conn
	switch {
	case errors.Is(err, context.Canceled):
		return dial.Canceled
	case err != nil && (isTimeout(err) || took > slowHandshake):
		return dial.TimedOut
	case err != nil:
		return dial.Refused
	case took > slowHandshake:
		return dial.Congested
	case c != nil && c.As(&q) && took > q.ConnectionStats().MinRTT+maxHandshakeDelay:
		return dial.Congested
	}
	return dial.Connected
}
