package cache

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

const (
	// searchTimeout is how long a download waits for peers that respond but have nothing yet, before
	// it uses the origin.
	searchTimeout = 10 * time.Second
	// chainTimeout is how long a download looks for the end of a chain, before it asks a peer that
	// has the whole blob to serve it as well.
	chainTimeout = 2 * time.Second
	// minInterval is the least time between the starts of two equal attempts. A peer holds a request
	// until it has data, so this applies only if it refuses at once.
	minInterval = 100 * time.Millisecond
	// maxKnown is the number of peers that a download remembers.
	maxKnown = 256
)

// A round is one attempt to find a peer.
type round struct {
	began    time.Time   // of the whole search
	next     time.Time   // the earliest start of an equal round
	excluded int         // number of excluded peers at the start
	stream   *peerStream // to the peer that has accepted, if any

	asked     map[peer.ID]bool
	empty     map[peer.ID]bool // the peers that had no data, and have not been asked to wait for it
	referrals []peer.AddrInfo  // the peers to ask next
	referrers []peer.AddrInfo  // the peers that have a follower; they are further up the chain
	forks     []fork           // the same peers
	busy      bool             // one of them has the whole blob
	pending   bool             // some peer may be able to serve later
	metChain  bool             // the download may queue, and a referrer lacks the whole blob
}

// A fork is a peer that could serve this machine in addition to its follower.
type fork struct {
	peer     peer.AddrInfo
	follower peer.ID
	whole    bool
}

// tryKnown looks peers up, and tries each known one. Local peers do not wait for distant ones.
func (d *download) tryKnown(ctx context.Context, r *round) *peerStream {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	if winner := d.winner; winner.ID != "" {
		d.winner = peer.AddrInfo{}
		if s, err := d.connectTo(ctx, winner, bulkPath, joinLeaf); err == nil {
			return s
		}
	}
	for _, rtts := range []int{localGrace, 0} {
		more := d.lookUp(ctx, rtts)
		if s := d.try(ctx, r, d.known, joinNow); s != nil {
			return s
		}
		if !more {
			break
		}
	}
	return d.tryChain(ctx, r)
}

// lookUp adds the peers that announce the blob to the known ones. See locateWithin.
func (d *download) lookUp(ctx context.Context, rtts int) (more bool) {
	ctx, done := d.withinBudget(ctx)
	peers, more := d.peers.locateWithin(ctx, d.digest, rtts, d.excluded.list()...)
	found := false
	for _, p := range peers {
		d.remember(p)
		if !d.usable(p.ID) {
			d.excluded.add(p.ID) // to make room for others in the next lookup
			continue
		}
		d.rtt = max(d.rtt, d.peers.rtt(p.ID))
		found = true
	}
	done(found)
	return more
}

// tryChain follows the referrals, unless the machine is going to queue. If the end of the chain is
// of no use, it asks a referrer to serve this machine as well.
func (d *download) tryChain(ctx context.Context, r *round) *peerStream {
	resumes := d.reach() > 0 // The end of the chain is probably behind this machine.
	for len(r.referrals) > 0 && !r.metChain && ctx.Err() == nil {
		p := r.referrals[0]
		r.referrals = r.referrals[1:]
		mode := joinWait
		if resumes && p.ID != d.holder.ID {
			mode = joinNow
		} else if r.empty[p.ID] {
			delete(r.empty, p.ID)
			delete(r.asked, p.ID)
		}
		if s := d.try(ctx, r, []peer.AddrInfo{p}, mode); s != nil {
			return s
		}
	}
	var peers []peer.AddrInfo
	for _, f := range r.forks {
		deadEnd := func() bool { return !r.metChain && !d.usable(f.follower) }
		overdue := f.whole && time.Since(r.began) > chainTimeout
		if resumes || deadEnd() || overdue {
			delete(r.asked, f.peer.ID)
			peers = append(peers, f.peer)
		}
	}
	return d.try(ctx, r, peers, joinLeaf)
}

// try asks those of the peers for the blob that are usable and have not been asked in this round.
func (d *download) try(ctx context.Context, r *round, peers []peer.AddrInfo, mode joinMode) *peerStream {
	var fresh []peer.AddrInfo
	for _, p := range peers {
		if !r.asked[p.ID] && len(r.asked) < maxKnown && d.usable(p.ID) {
			r.asked[p.ID] = true
			fresh = append(fresh, p)
		}
	}
	return d.connect(ctx, fresh, bulkPath, mode, func(p peer.AddrInfo, err error) { d.noteRefusal(r, p, mode, err) })
}

// noteRefusal records why a peer does not serve this machine.
func (d *download) noteRefusal(r *round, p peer.AddrInfo, mode joinMode, err error) {
	refused := new(refusal)
	errors.As(err, &refused)
	if !d.mayRetry(err) || d.isStuck(p.ID, refused) {
		d.excluded.add(p.ID)
	} else if d.originErr == nil || refused.status == 0 || len(refused.instead) > 0 {
		r.pending = true // An origin that has failed here will not supply a peer without data either.
	}
	if len(refused.instead) == 0 {
		r.empty[p.ID] = mode == joinNow
		return
	}
	for _, next := range refused.instead {
		d.remember(next)
	}
	r.referrers = appendPeer(r.referrers, p)
	r.referrals = slices.Concat(refused.instead, r.referrals)
	if refused.temporary() {
		r.forks = append(r.forks, fork{p, refused.follower().ID, refused.whole})
		r.busy = r.busy || refused.whole
		r.metChain = r.metChain || (!refused.whole && d.mayQueue())
	}
}

// appendPeer appends p to a list unless the list has it or is full.
func appendPeer(peers []peer.AddrInfo, p peer.AddrInfo) []peer.AddrInfo {
	if len(peers) >= maxKnown || slices.ContainsFunc(peers, func(other peer.AddrInfo) bool { return other.ID == p.ID }) {
		return peers
	}
	return append(peers, p)
}

func (d *download) remember(p peer.AddrInfo) { d.known = appendPeer(d.known, p) }

// usable reports whether p may be asked. A slow or silent peer is better than no source at all.
func (d *download) usable(p peer.ID) bool {
	if p == d.peers.host.ID() || d.excluded.has(p) {
		return false
	}
	return d.sources.Healthy(string(p)) || (!d.hasOrigin() && !d.sources.Banned(string(p)))
}
