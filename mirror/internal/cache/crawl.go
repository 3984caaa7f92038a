package cache

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/transfer"
)

// A download skips peers that have failed recently, and lookups that cost more than the blob. That
// assumes a working origin, so it reconsiders while the origin hangs or crawls.

var (
	errOriginSlow = errors.New("the origin is slower than a peer")
	errNoSample   = errors.New("the peer lacks the whole blob, or too little of it remains")
)

// raceOrigin is like fromOrigin. If a peer is faster, it sets d.winner and returns errOriginSlow.
func (d *download) raceOrigin(ctx context.Context) error {
	d.moveTo(position{head: true})
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	if !d.distrust {
		watcher.Go(func() {
			if d.crawl.Await(ctx, d.intake.bytes.Load, d.rivalsOfOrigin) {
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

// rivalsOfOrigin returns the peers that may replace the origin.
func (d *download) rivalsOfOrigin(ctx context.Context) (rivals []transfer.Rival) {
	for _, p := range d.peers.locate(ctx, d.digest) {
		if d.sources.Banned(string(p.ID)) {
			continue
		}
		rival := d.peerRival(p, false)
		open := rival.Open
		rival.Open = func(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
			if err := d.checkRival(ctx, p, length); err != nil {
				return nil, err
			}
			return open(ctx, offset, length)
		}
		rivals = append(rivals, rival)
	}
	return rivals
}

// checkRival returns an error unless p has the whole blob, may be used, and is worth a sample of
// the given length.
func (d *download) checkRival(ctx context.Context, p peer.AddrInfo, length int64) error {
	dialing, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, err := d.peers.dial(dialing, p, d.digest, singlePath, span{}, http.Header{"Upgrade": {upgradeProtocol}})
	if err != nil {
		return err
	}
	s.close()
	if !s.whole || length > s.size-d.file.Have() {
		return errNoSample
	}
	return d.check(ctx, s)
}
