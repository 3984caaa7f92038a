package p2p

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// maxStreams is how many streams one peer may have open: the one in use, one that replaces
	// it, and one left over from another connection.
	maxStreams = 3
	// maxShunned is how many peers that are refused for a while are remembered.
	maxShunned = 4096
)

// senders are the peers that send to this node, and the peers that are refused for a while.
type senders struct {
	cfg    *Config
	inbox  *inbox
	slowed atomic.Uint64 // frames and signatures that waited because a peer had sent too many

	mu      sync.Mutex
	byPeer  map[peer.ID]*sender
	shunned *lru.LRU[peer.ID, time.Time] // until when
}

// sender is a peer that sends to this node: its streams, and its share of this node's time and
// memory.
type sender struct {
	peer       peer.ID
	id         idspace.ID
	share      *share         // of most messages
	quick      *share         // of those that isQuick names
	rate       *rate.Limiter  // of frames read
	checks     *rate.Limiter  // of signatures checked
	slowed     *atomic.Uint64 // senders.slowed
	badRecords atomic.Int32   // messages with a bad record so far
	checked    atomic.Int32   // signatures checked since the last message that passed

	// senders.mu guards these.
	streams    int
	current    network.Stream // the stream with the latest hello; nil after its end
	generation uint64         // the peer's generation at its latest hello
	ourStamp   wire.Stamp     // the version of this node's record that the peer has, by that hello
	// certificate is that of the peer at its latest hello. The address book may forget it.
	certificate *wire.SignedRecord
}

func newSenders(cfg *Config, b *inbox) *senders {
	return &senders{cfg: cfg, inbox: b, byPeer: map[peer.ID]*sender{}, shunned: newLRU[peer.ID, time.Time](maxShunned)}
}

func newLRU[K comparable, V any](size int) *lru.LRU[K, V] {
	l, err := lru.NewLRU[K, V](size, nil)
	if err != nil {
		panic(err) // the size is positive
	}
	return l
}

// admit registers a new stream of a peer, or returns the fault for which it is refused.
func (in *senders) admit(s network.Stream) (*sender, error) {
	if err := in.cfg.checkConn(s.Conn()); err != nil {
		return nil, err
	}
	p := s.Conn().RemotePeer()
	in.mu.Lock()
	defer in.mu.Unlock()
	if until, ok := in.shunned.Get(p); ok && time.Now().Before(until) {
		return nil, &fault{why: faultShunned, code: network.StreamGated}
	}
	src, ok := in.byPeer[p]
	if !ok {
		src = &sender{
			peer: p, id: idOf(p),
			share:  newShare(in.cfg.Credit, in.cfg.CreditBytes),
			quick:  newShare(in.cfg.Credit, in.cfg.CreditBytes),
			rate:   rate.NewLimiter(rate.Limit(in.cfg.FrameRate), in.cfg.FrameRate),
			checks: rate.NewLimiter(rate.Limit(in.cfg.CheckRate), in.cfg.CheckRate), slowed: &in.slowed,
		}
		in.byPeer[p] = src
	}
	if src.streams >= maxStreams {
		return nil, &fault{why: faultStreams, code: network.StreamResourceLimitExceeded}
	}
	src.streams++
	return src, nil
}

// awaitRead waits until one more frame of the peer may be read. Peers that send too much are
// read more slowly, but not cut off: when many nodes ask one node at once, it has a lot to send
// to its neighbors.
func (src *sender) awaitRead(ctx context.Context) error {
	if src.rate.Allow() {
		return nil
	}
	src.slowed.Add(1)
	return src.rate.Wait(ctx)
}

// awaitCheck waits until one more signature of the peer may be checked. Its stream is read no
// further meanwhile. So one peer cannot use up the processors that others need.
func (src *sender) awaitCheck(ctx context.Context) error {
	src.checked.Add(1)
	if src.checks.Allow() {
		return nil
	}
	src.slowed.Add(1)
	return src.checks.Wait(ctx)
}

// setCurrent makes s the peer's stream after its hello, and resets the former one.
func (in *senders) setCurrent(src *sender, s network.Stream, life uint64, hasOurs wire.Stamp) {
	in.mu.Lock()
	old := src.current
	src.current, src.generation, src.ourStamp = s, life, hasOurs
	src.share.refused.Store(false)
	src.quick.refused.Store(false)
	in.mu.Unlock()
	if old != nil {
		old.ResetWithError(network.StreamSupplanted)
	}
}

// takeOurStamp returns which version of this node's record a peer has, by its latest hello. It
// returns nothing if the peer was in an earlier generation then, because a restarted peer has
// lost it. It returns the version only once: if a hello without the record has failed, the next
// one must bring it.
func (in *senders) takeOurStamp(p peer.ID, generation uint64) (has wire.Stamp) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if src := in.byPeer[p]; src != nil && src.generation >= generation {
		has, src.ourStamp = src.ourStamp, wire.Stamp{}
	}
	return has
}

// generation returns the peer's generation at its latest hello, 0 if that stream has ended.
func (in *senders) generation(p peer.ID) uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	if src := in.byPeer[p]; src != nil && src.current != nil {
		return src.generation
	}
	return 0
}

// conn returns the connection with the peer's latest hello. It is nil if the connection is
// closed or the hello was of an earlier generation.
func (in *senders) conn(p peer.ID, generation uint64) network.Conn {
	in.mu.Lock()
	defer in.mu.Unlock()
	src := in.byPeer[p]
	if src == nil || src.current == nil || src.generation < generation || src.current.Conn().IsClosed() {
		return nil
	}
	return src.current.Conn()
}

// setCertificate notes the certificate by which a peer was admitted.
func (in *senders) setCertificate(src *sender, c *wire.SignedRecord) {
	in.mu.Lock()
	defer in.mu.Unlock()
	src.certificate = c
}

// certificates returns the certificate of each peer that has a stream to this node in use.
func (in *senders) certificates() map[peer.ID]*wire.SignedRecord {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := map[peer.ID]*wire.SignedRecord{}
	for p, src := range in.byPeer {
		if src.current != nil {
			all[p] = src.certificate
		}
	}
	return all
}

// refuse has the frames of a peer dropped until its next hello. It returns the peer's stream, nil
// if it has none.
func (in *senders) refuse(p peer.ID) network.Stream {
	in.mu.Lock()
	defer in.mu.Unlock()
	src := in.byPeer[p]
	if src == nil {
		return nil
	}
	src.share.refused.Store(true)
	src.quick.refused.Store(true)
	return src.current
}

// remove takes out a stream that has ended, and reports whether it was the one in use.
func (in *senders) remove(src *sender, s network.Stream) (last bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	src.streams--
	if src.current != s {
		return false
	}
	src.current = nil
	return true
}

// shun refuses a peer for a while.
func (in *senders) shun(p peer.ID) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.shunned.Add(p, time.Now().Add(in.cfg.Backoff))
}

// sweep forgets peers that have no stream and no waiting frame. A peer that opens a new stream
// before that keeps its share and rates.
func (in *senders) sweep() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for p, src := range in.byPeer {
		if src.streams == 0 && in.inbox.unused(src.share) && in.inbox.unused(src.quick) {
			delete(in.byPeer, p)
		}
	}
}

// speaking returns the nodes that have a stream to this one in use.
func (in *senders) speaking() map[idspace.ID]bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := map[idspace.ID]bool{}
	for _, src := range in.byPeer {
		if src.current != nil {
			all[src.id] = true
		}
	}
	return all
}
