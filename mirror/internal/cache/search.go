package cache

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// locateTimeout bounds the lookup of peers with a blob.
	locateTimeout = 500 * time.Millisecond
	// searchTimeout is how long a download waits for peers that are busy or have nothing yet, before
	// it uses the origin.
	searchTimeout = 10 * time.Second
	// chainTimeout is how long a download looks for the end of a chain, before it asks a peer that
	// has the whole blob to serve it as well.
	chainTimeout = 2 * time.Second
	retryDelay   = 100 * time.Millisecond
	// maxKnown is the number of peers that a download remembers.
	maxKnown = 256
	// allowTTL is how long the result of Blob.Allow for a peer is reused.
	allowTTL = 3 * time.Second
)

// locate returns the peers that announce d. Those in this machine's zone come first.
func (c *Cache) locate(ctx context.Context, d Digest, without ...tapestry.ID) []peer.AddrInfo {
	peers, _ := c.locateWithin(ctx, d, 0, without...)
	return peers
}

// localGrace is how many round trips a lookup waits for more peers after the first local one.
const localGrace = 2

// locateWithin is like locate. If rtts is not 0, it ends that many round trips after it has found a
// peer, and reports whether there may be more.
func (c *Cache) locateWithin(ctx context.Context, d Digest, rtts int, without ...tapestry.ID) (peers []peer.AddrInfo, more bool) {
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	opts := []tapestry.LocateOption{tapestry.Limit(maxPeers), tapestry.Without(append(without, c.node.ID())...)}
	if c.cfg.Zone != "" {
		opts = append(opts, tapestry.Prefer(""))
	}
	search := func(ctx context.Context) iter.Seq2[tapestry.Replica, error] {
		return c.node.LocateObject(ctx, guid(d), c.cfg.App, opts...)
	}
	found, more := job.CollectFirst(ctx, search, func(r tapestry.Replica) time.Duration { return time.Duration(rtts) * r.RTT })
	for _, r := range found {
		peers = append(peers, r.Peer)
		c.zones.Add(r.Peer.ID, r.Zone)
	}
	return peers, more
}

// inZone reports whether a peer is known to be in this machine's zone.
func (c *Cache) inZone(p peer.ID) bool {
	zone, ok := c.zones.Get(p)
	_, within := replicas.ZoneMatch(c.cfg.Zone, zone)
	return ok && c.cfg.Zone != "" && within
}

// A round is one attempt to find a peer.
type round struct {
	leaf      bool // peers with the whole blob are asked to serve even if they have a follower
	tried     map[peer.ID]bool
	referrers []peer.AddrInfo // the peers that have a follower; they are further up the chain
	busy      bool            // one of them has the whole blob, or a peer has no room for a stream
	pending   bool            // some peer may be able to serve later
	mayQueue  bool
	metChain  bool // mayQueue is set, and a peer without the whole blob has a follower
}

// findPeer returns a stream to the nearest peer that has the blob or is receiving it, or nil if
// this machine should use the origin.
func (d *download) findPeer(ctx context.Context) (*peerStream, *round) {
	// A failed queue is followed by another round, however long it has taken.
	for began, again := time.Now(), false; !d.claimed && !d.originOnly && (again || time.Since(began) < searchTimeout); {
		r := d.newRound(time.Since(began) > chainTimeout)
		if s := d.tryKnown(ctx, r); s != nil {
			return s, r
		}
		switch {
		case r.metChain, r.busy, r.pending && d.blob.Origin == nil:
		case d.blob.Origin == nil || d.originErr != nil || d.private(d.digest):
			return nil, nil
		default:
			holder, mine := d.claim(ctx)
			if mine {
				return nil, nil
			}
			d.remember(holder)
			r = d.newRound(false)
			if s := d.try(ctx, r, holder, joinWait); s != nil {
				return s, r
			}
		}
		if again = r.metChain; again {
			if s := d.queue(ctx, r, began); s != nil {
				return s, r
			}
			continue
		}
		if !job.Sleep(ctx, retryDelay) {
			break
		}
	}
	return nil, nil
}

func (d *download) newRound(leaf bool) *round {
	return &round{leaf: leaf, mayQueue: d.mayQueue(), tried: map[peer.ID]bool{}}
}

// tryKnown looks peers up, and tries each known one. Local peers do not wait for distant ones.
func (d *download) tryKnown(ctx context.Context, r *round) *peerStream {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	peers, more := d.locateWithin(ctx, d.digest, localGrace, d.failures()...)
	if s := d.tryAll(ctx, r, peers); s != nil || !more {
		return s
	}
	return d.tryAll(ctx, r, d.locate(ctx, d.digest, d.failures()...))
}

// tryAll adds peers to the known ones, and tries each of those.
func (d *download) tryAll(ctx context.Context, r *round, peers []peer.AddrInfo) *peerStream {
	for _, p := range peers {
		d.remember(p)
	}
	for i, located := 0, len(d.known); i < located || i < len(d.known) && !r.metChain; i++ { // referrals are appended
		mode := joinNow
		if i >= located {
			mode = joinWait
		}
		if s := d.try(ctx, r, d.known[i], mode); s != nil {
			return s
		}
	}
	return nil
}

// try asks a peer for the blob, and follows its referrals down the chain. The referrals of a peer
// with the whole blob are only remembered, because another such peer may be idle. So are all
// referrals once the machine is going to queue.
func (d *download) try(ctx context.Context, r *round, p peer.AddrInfo, mode joinMode) *peerStream {
	if r.tried[p.ID] || len(r.tried) >= maxKnown || !d.usable(p.ID) || ctx.Err() != nil {
		return nil
	}
	r.tried[p.ID] = true
	s, err := d.connect(ctx, p, bulkPath, mode)
	refused := new(refusal)
	if r.leaf && errors.As(err, &refused) && refused.whole {
		s, err = d.connect(ctx, p, bulkPath, joinLeaf)
	}
	if err == nil {
		return s
	}
	switch {
	case errors.Is(err, tapestry.ErrBusy):
		r.pending, r.busy = true, true
	case errors.As(err, &refused) && refused.temporary():
		r.pending, r.busy = true, r.busy || refused.whole
	default:
		d.fail(p.ID)
	}
	if len(refused.instead) > 0 {
		r.referrers = append(r.referrers, p)
		r.metChain = r.metChain || r.mayQueue && refused.temporary() && !refused.whole
	}
	for _, next := range refused.instead {
		if d.remember(next); !refused.whole && !r.metChain {
			if s := d.try(ctx, r, next, joinWait); s != nil {
				return s
			}
		}
	}
	return nil
}

// emptyDigest is the digest of an empty blob.
var emptyDigest = Digest(sha256.Sum256(nil))

// connect opens a stream for package transfer to a peer that may be used. It does not wait for room
// for the stream, because other peers may have some.
func (d *download) connect(ctx context.Context, p peer.AddrInfo, path string, mode joinMode) (*peerStream, error) {
	if d.private(d.digest) { // this machine would break the chain
		mode = joinLeaf
	}
	// The range is empty, so that a peer that does not upgrade the stream sends no bytes yet.
	var want span
	if path == bulkPath {
		want.from = d.file.Have() / blobs.PartSize * blobs.PartSize
		want.to = want.from
	}
	s, err := d.dial(job.WithoutQueuing(ctx), p, d.digest, path, want, http.Header{"Upgrade": {upgradeProtocol}, headerJoin: {string(mode)}})
	if err != nil {
		return nil, err
	}
	switch {
	case s.size < 0 || (s.size == 0) != (d.digest == emptyDigest) || d.blob.checkSize(s.size) != nil,
		!d.transient && !d.store.Fits(s.size), s.size > maxBlob, !s.upgraded && s.length != 0:
		err = fmt.Errorf("implausible response for a blob of %d bytes", s.size)
	case !d.allowed(ctx, s):
		err = ErrNotAllowed
	default:
		return s, nil
	}
	s.close()
	return nil, err
}

// maxBlob bounds the size that a peer may claim, and so the memory for its states.
const maxBlob = 1 << 40

// allowed applies Blob.Allow to a peer.
func (d *download) allowed(ctx context.Context, s *peerStream) bool {
	if d.blob.Allow == nil {
		return true
	}
	if at, ok := d.allowedAt.Load(s.peer.ID); ok && time.Since(at.(time.Time)) < allowTTL {
		return true
	}
	ok := d.blob.Allow(ctx, Copy{
		Peer: true, Released: !s.upgraded, Size: s.size,
		Record: func(ctx context.Context, kind string) ([]byte, error) {
			return d.readRecord(ctx, s.peer, d.digest, kind)
		},
		ReadAt: func(ctx context.Context, p []byte, off int64) error { return d.readPeer(ctx, s.peer, d.digest, p, off) },
	})
	if ok {
		d.allowedAt.Store(s.peer.ID, time.Now())
	}
	return ok
}

func (d *download) remember(p peer.AddrInfo) {
	if len(d.known) < maxKnown && !slices.ContainsFunc(d.known, func(k peer.AddrInfo) bool { return k.ID == p.ID }) {
		d.known = append(d.known, p)
	}
}

// usable reports whether p is another machine that has not failed or been banned.
func (d *download) usable(p peer.ID) bool {
	return p != d.cfg.Host.ID() && !d.isBanned(p) && !slices.Contains(d.failures(), tapestry.NodeIDFromPeer(p))
}

// fail excludes a peer from this download.
func (d *download) fail(p peer.ID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failed = append(d.failed, tapestry.NodeIDFromPeer(p))
}

func (d *download) failures() []tapestry.ID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.failed)
}

// ban excludes a peer from all downloads for banTime.
func (c *Cache) ban(p peer.ID) { c.banned.Add(p, time.Now()) }

func (c *Cache) isBanned(p peer.ID) bool {
	since, ok := c.banned.Get(p)
	return ok && time.Since(since) < banTime
}
