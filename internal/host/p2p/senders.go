package p2p

import (
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// maxStreams is how many streams one peer may have open: the one in use, one that replaces
	// it, and one left over from another connection.
	maxStreams = 3
)

// senders are the peers that send to this node, and the peers that are refused for a while.
type senders struct {
	cfg    *Config
	inbox  *mailbox.FairQueue
	bans   *limits.BanList
	slowed atomic.Uint64 // frames and signatures that waited because a peer had sent too many

	mu     sync.Mutex
	byPeer map[peer.ID]*sender
}

// sender is a peer that sends to this node: its streams, and its share of this node's time and
// memory.
type sender struct {
	peer       peer.ID
	id         idspace.ID
	share      *mailbox.Flow // of most messages
	quick      *mailbox.Flow // of those that isQuick names
	throttle   *limits.Throttle
	badRecords atomic.Int32 // messages with a bad record so far

	// senders.mu guards these.
	streams    int
	current    network.Stream // the stream with the latest hello; nil after its end
	generation uint64         // the peer's generation at its latest hello
	ourStamp   wire.Stamp     // the version of this node's record that the peer has, by that hello
	// certificate is that of the peer at its latest hello. The address book may forget it.
	certificate *wire.SignedRecord
}

func newSenders(cfg *Config, b *mailbox.FairQueue) *senders {
	return &senders{cfg: cfg, inbox: b, byPeer: map[peer.ID]*sender{}, bans: limits.NewBanList()}
}

// admit registers a new stream of a peer, or returns the fault for which it is refused.
func (in *senders) admit(s network.Stream) (*sender, error) {
	if err := in.cfg.checkConn(s.Conn()); err != nil {
		return nil, err
	}
	p := s.Conn().RemotePeer()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.bans.Banned(p) {
		return nil, &fault{why: faultShunned, code: network.StreamGated}
	}
	src, ok := in.byPeer[p]
	if !ok {
		src = &sender{
			peer: p, id: records.IDOf(p),
			share:    mailbox.NewFlow(in.cfg.Credit, in.cfg.CreditBytes),
			quick:    mailbox.NewFlow(in.cfg.Credit, in.cfg.CreditBytes),
			throttle: limits.NewThrottle(in.cfg.FrameRate, in.cfg.CheckRate, &in.slowed),
		}
		in.byPeer[p] = src
	}
	if src.streams >= maxStreams {
		return nil, &fault{why: faultStreams, code: network.StreamResourceLimitExceeded}
	}
	src.streams++
	return src, nil
}

// setCurrent makes s the peer's stream after its hello, and resets the former one.
func (in *senders) setCurrent(src *sender, s network.Stream, life uint64, hasOurs wire.Stamp) {
	in.mu.Lock()
	old := src.current
	src.current, src.generation, src.ourStamp = s, life, hasOurs
	src.share.SetRefused(false)
	src.quick.SetRefused(false)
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
	src.share.SetRefused(true)
	src.quick.SetRefused(true)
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

// sweep forgets peers that have no stream and no waiting frame. A peer that opens a new stream
// before that keeps its share and rates.
func (in *senders) sweep() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for p, src := range in.byPeer {
		if src.streams == 0 && in.inbox.Idle(src.share) && in.inbox.Idle(src.quick) {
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
