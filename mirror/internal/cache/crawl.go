package cache

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// A download skips peers that have failed recently, and lookups that cost more than the blob. That
// assumes a working origin, so it reconsiders while the origin hangs or crawls.

// An origin crawls if it sends less than a chunk in crawlTime. A peer gets as long for its sample.
const crawlTime = requestTimeout

var errOriginSlow = errors.New("the origin is slower than a peer")

// raceOrigin is like fromOrigin. If a peer is faster, it sets d.winner and returns errOriginSlow.
func (d *download) raceOrigin(ctx context.Context) error {
	d.moveTo(position{head: true})
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	if !d.distrust {
		watcher.Go(func() {
			if p, ok := d.awaitFasterPeer(ctx); ok {
				d.winner = p
				cancel(errOriginSlow)
			}
		})
	}
	err := d.fromOrigin(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errOriginSlow) {
		return errOriginSlow
	}
	return err
}

// awaitFasterPeer waits until the origin crawls and a peer with the whole blob is faster.
func (d *download) awaitFasterPeer(ctx context.Context) (_ peer.AddrInfo, ok bool) {
	for {
		before := d.intake.bytes.Load()
		if !job.Sleep(ctx, crawlTime) {
			return peer.AddrInfo{}, false
		}
		received := d.intake.bytes.Load() - before
		if received >= blobs.PartSize {
			continue
		}
		for _, p := range d.locate(ctx, d.digest) {
			if d.beatsOrigin(ctx, p, received) {
				return p, true
			}
		}
	}
}

// beatsOrigin reports whether p has the whole blob, and is leadFactor times as fast as an origin
// that sends the given bytes per crawlTime. It samples p again only if the origin has slowed down.
func (d *download) beatsOrigin(ctx context.Context, p peer.AddrInfo, bytes int64) bool {
	if earlier, ok := d.sampledAt[p.ID]; ok && leadFactor*bytes >= earlier || d.sources.Banned(string(p.ID)) {
		return false
	}
	dialing, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, err := d.dial(dialing, p, d.digest, singlePath, span{}, http.Header{"Upgrade": {upgradeProtocol}})
	if err != nil {
		return false
	}
	s.close()
	length := max(leadFactor*bytes, 1)
	if !s.whole || length > s.size-d.file.Have() {
		return false
	}
	if d.sampledAt == nil {
		d.sampledAt = map[peer.ID]int64{}
	}
	d.sampledAt[p.ID] = bytes
	if d.check(ctx, s) != nil || d.readPeer(ctx, p, d.digest, make([]byte, length), 0) != nil {
		return false
	}
	d.counter(p.ID).Add(float64(length))
	return true
}
