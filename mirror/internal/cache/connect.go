package cache

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// allowTTL is how long the result of Blob.Allow for a peer is reused.
	allowTTL = 3 * time.Second
	// hedgeShare determines when a download asks further peers: after 1/hedgeShare of peerTimeout.
	hedgeShare = 4
)

// An answer is a peer's response to a request for a blob.
type answer struct {
	peer   peer.AddrInfo
	stream *peerStream
	err    error
}

// request asks a peer for a stream for package transfer, and sends the answer to answers unless ctx
// is done first. The request continues even then, so that the history learns of a silent peer.
func (d *download) request(ctx context.Context, p peer.AddrInfo, path string, mode joinMode, answers chan<- answer) {
	if d.local.private(d.digest) { // this machine would break the chain
		mode = joinLeaf
	}
	// The range is empty. Its offset excludes the peers that have their bytes from this machine.
	var want span
	if path == bulkPath {
		want.from = d.reach()
		want.to = want.from
	}
	peerTimeout := d.peerTimeout()
	if mode == joinWait {
		peerTimeout += joinTimeout
	}
	d.group.Go(func() { // It fails only when the cache is closed.
		dialing, cancel := context.WithTimeout(d.group.Context(), peerTimeout)
		defer cancel()
		if !job.MayQueue(ctx) {
			dialing = job.WithoutQueuing(dialing)
		}
		s, err := d.peers.dial(dialing, p, d.digest, path, want, http.Header{"Upgrade": {upgradeProtocol}, headerJoin: {string(mode)}})
		if err != nil && dialing.Err() != nil {
			d.sources.TimedOut(string(p.ID))
			d.waste.spend(peerTimeout) // Lookups will wait for that peer too.
		}
		select {
		case answers <- answer{p, s, err}:
		case <-ctx.Done():
			if err == nil {
				s.close()
			}
		}
	})
}

// reach returns the number of bytes that followers of this machine may have.
func (d *download) reach() int64 {
	n := d.file.Reach()
	if n > 0 && n == d.size {
		n-- // The last byte is passed on only when it is verified.
	}
	return n
}

// connect returns a stream to the first of the peers that accepts and may be used, or nil. It asks
// them in order, but all at once if one is slow to respond. It calls refused for each that fails.
func (d *download) connect(ctx context.Context, peers []peer.AddrInfo, path string, mode joinMode, refused func(peer.AddrInfo, error)) *peerStream {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer)
	for open, limit := 0, 1; open+len(peers) > 0; {
		for ; open < limit && len(peers) > 0; peers = peers[1:] {
			d.request(ctx, peers[0], path, mode, answers)
			open++
		}
		select {
		case a := <-answers:
			open--
			if a.err == nil {
				if a.err = d.check(ctx, a.stream); a.err == nil {
					return a.stream
				}
				a.stream.close()
			}
			refused(a.peer, a.err)
		case <-time.After(min(d.peerTimeout(), requestTimeout) / hedgeShare):
			limit = maxPeers
		case <-ctx.Done():
			return nil
		case <-d.group.Done():
			return nil
		}
	}
	return nil
}

// connectTo is like connect for one peer.
func (d *download) connectTo(ctx context.Context, p peer.AddrInfo, path string, mode joinMode) (*peerStream, error) {
	err := context.Canceled
	if s := d.connect(ctx, []peer.AddrInfo{p}, path, mode, func(_ peer.AddrInfo, cause error) { err = cause }); s != nil {
		return s, nil
	}
	return nil, err
}

// mayRetry reports whether a peer that has failed with err may serve this download later.
func (d *download) mayRetry(err error) bool {
	if refused, ok := errors.AsType[*refusal](err); ok {
		return refused.temporary()
	}
	return errors.Is(err, tapestry.ErrBusy) && !d.hasOrigin()
}

// emptyDigest is the digest of an empty blob.
var emptyDigest = Digest(sha256.Sum256(nil))

// check returns an error unless a peer's copy may be used.
func (d *download) check(ctx context.Context, s *peerStream) error {
	switch {
	case s.size < 0 || (s.size == 0) != (d.digest == emptyDigest) || d.blob.checkSize(s.size) != nil,
		s.size > maxBlob:
		return fmt.Errorf("implausible response for a blob of %d bytes", s.size)
	case !d.fits(s.size):
		d.lackedRoom.Store(true)
		return fmt.Errorf("no room for a blob of %d bytes", s.size)
	case !d.allowed(ctx, s):
		return errNotAllowed
	}
	return nil
}

// fits reports whether there is room for the blob. A mere search for peers has no file.
func (d *download) fits(size int64) bool {
	if d.file == nil {
		return d.transient || d.local.store.Fits(size)
	}
	return d.file.Fits(size)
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
		Peer: true, Size: s.size,
		Record: func(ctx context.Context, kind string) ([]byte, error) {
			return d.peers.readRecord(ctx, s.peer, d.digest, kind)
		},
		ReadAt: func(ctx context.Context, p []byte, off int64) error {
			return d.peers.readAt(ctx, s.peer, d.digest, p, off)
		},
	})
	if ok {
		d.allowedAt.Store(s.peer.ID, time.Now())
	}
	return ok
}
