package p2p

import (
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// maxStreams is the maximum number of inbound link streams per peer: the current one, its
	// replacement, and one left over from another connection.
	maxStreams = 3
)

// senders tracks the peers that have link streams to this node, and the banned peers.
type senders struct {
	cfg    *Config
	frames *mailbox.FairQueue
	bans   *limits.BanList
	slowed atomic.Uint64 // frames and signature checks delayed by rate limits

	mu     sync.Mutex
	byPeer map[peer.ID]*sender
}

// sender is the inbound state of one peer: its streams, mailbox flows and rate limits.
type sender struct {
	peer       peer.ID
	id         idspace.ID
	bulk       *mailbox.Flow // all messages that are not urgent
	urgent     *mailbox.Flow // see isUrgent
	throttle   *limits.Throttle
	badRecords atomic.Int32 // number of messages with an invalid record

	// The following fields are guarded by senders.mu.
	streams    int
	current    network.Stream // the stream of the latest hello; nil once it has ended
	generation uint64         // the peer's generation in its latest hello
	reported   wire.Stamp     // the version of this node's record that the hello reported having
	ourStamp   wire.Stamp     // the same, until takeOurStamp clears it
	// credentials are those of the peer's latest hello. They are kept here because the
	// address book may evict the peer's record.
	credentials records.Credentials
}

func newSenders(cfg *Config, b *mailbox.FairQueue) *senders {
	return &senders{cfg: cfg, frames: b, byPeer: map[peer.ID]*sender{}, bans: limits.NewBanList()}
}

// admit registers a new inbound stream, or returns the fault for which it is rejected.
func (in *senders) admit(s network.Stream) (*sender, error) {
	if err := in.cfg.checkConn(s.Conn()); err != nil {
		return nil, err
	}
	p := s.Conn().RemotePeer()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.bans.Banned(p) {
		return nil, &fault{reason: faultBanned, code: network.StreamGated}
	}
	src, ok := in.byPeer[p]
	if !ok {
		src = &sender{
			peer: p, id: records.IDOf(p),
			bulk:     mailbox.NewFlow(in.cfg.Credit, creditBytes),
			urgent:   mailbox.NewFlow(in.cfg.Credit, creditBytes),
			throttle: limits.NewThrottle(in.cfg.FrameRate, in.cfg.CheckRate, &in.slowed),
		}
		in.byPeer[p] = src
	}
	if src.streams >= maxStreams {
		return nil, &fault{reason: faultStreams, code: network.StreamResourceLimitExceeded}
	}
	src.streams++
	return src, nil
}

// hadStream reports whether a run of the peer has, or has just had, a stream.
func (in *senders) hadStream(src *sender, generation uint64) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return src.generation == generation
}

// setCurrent makes s the peer's current stream after a valid hello, and resets the previous stream.
// If s has been overtaken by its successor, it resets s instead, and returns false.
//
// A peer replaces its stream when it learns that this node has restarted. The two hellos can then
// arrive together, and be read in either order. The earlier one reports an older record.
func (in *senders) setCurrent(src *sender, s network.Stream, generation uint64, hasOurs wire.Stamp) bool {
	in.mu.Lock()
	old := src.current
	sameRun := old != nil && old.Conn() == s.Conn() && generation == src.generation
	if sameRun && hasOurs.Before(src.reported) {
		in.mu.Unlock()
		s.ResetWithError(network.StreamSupplanted)
		return false
	}
	src.reported = hasOurs
	src.current, src.generation, src.ourStamp = s, generation, hasOurs
	src.bulk.SetRefused(false)
	src.urgent.SetRefused(false)
	in.mu.Unlock()
	if old != nil {
		old.ResetWithError(network.StreamSupplanted)
	}
	return true
}

// takeOurStamp returns the version of this node's record that p reported having in its latest
// hello. It returns zero if that hello predates the given generation, because a restarted peer has
// lost the record. It also returns zero on later calls, so that if a hello without the record
// fails, the next hello includes it.
func (in *senders) takeOurStamp(p peer.ID, generation uint64) (has wire.Stamp) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if src := in.byPeer[p]; src != nil && src.generation >= generation {
		has, src.ourStamp = src.ourStamp, wire.Stamp{}
	}
	return has
}

// generation returns the generation in p's latest hello, or 0 if that stream has ended.
func (in *senders) generation(p peer.ID) uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	if src := in.byPeer[p]; src != nil && src.current != nil {
		return src.generation
	}
	return 0
}

// conn returns the connection that carried p's latest hello. It returns nil if the stream or
// connection has ended, or if the hello predates the given generation.
func (in *senders) conn(p peer.ID, generation uint64) network.Conn {
	in.mu.Lock()
	defer in.mu.Unlock()
	src := in.byPeer[p]
	if src == nil || src.current == nil || src.generation < generation || src.current.Conn().IsClosed() {
		return nil
	}
	return src.current.Conn()
}

// setCredentials saves the credentials with which a peer was admitted.
func (in *senders) setCredentials(src *sender, c records.Credentials) {
	in.mu.Lock()
	defer in.mu.Unlock()
	src.credentials = c
}

// credentials returns the credentials of each peer that has a current stream.
func (in *senders) credentials() map[peer.ID]records.Credentials {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := map[peer.ID]records.Credentials{}
	for p, src := range in.byPeer {
		if src.current != nil {
			all[p] = src.credentials
		}
	}
	return all
}

// refuse makes the loop drop p's frames until its next hello. It returns p's current stream, or
// nil.
func (in *senders) refuse(p peer.ID) network.Stream {
	in.mu.Lock()
	defer in.mu.Unlock()
	src := in.byPeer[p]
	if src == nil {
		return nil
	}
	src.bulk.SetRefused(true)
	src.urgent.SetRefused(true)
	return src.current
}

// remove unregisters a stream that has ended, and reports whether it was the current one.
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

// sweep deletes the state of peers that have no streams and no queued frames. A peer that
// reconnects before the sweep keeps its flows and rate limits.
func (in *senders) sweep() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for p, src := range in.byPeer {
		if src.streams == 0 && in.frames.Idle(src.bulk) && in.frames.Idle(src.urgent) {
			delete(in.byPeer, p)
		}
	}
}

// active returns the set of nodes that have a current stream to this node.
func (in *senders) active() map[idspace.ID]bool {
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
