package cache

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// followerGrace is how long a transient download keeps its first bytes for peers that start late.
const followerGrace = 3 * time.Second

// beginTransient begins a download that is not stored. The grace period adds little to a blob or a
// model that is larger than the cache. Other blobs pause only while a peer looks for them.
func (dl *downloader) beginTransient(ctx context.Context, b Blob) (*blobs.Download, *blobs.Reader, error) {
	overQuota := b.Set != "" && dl.local.store.Fits(b.Size)
	l, r, err := dl.local.store.BeginTransient(dl.group.Context(), ctx, b.Digest, followerGrace)
	if err != nil {
		return nil, nil, err
	}
	l.ExpectFollower(func() bool {
		size, err := l.Size(dl.group.Context())
		if err != nil || dl.local.private(b.Digest) {
			return false
		}
		return overQuota || size > dl.local.maxBytes || dl.peers.isSought(b.Digest)
	})
	return l, r, nil
}

// isSought reports whether a peer has begun to download a blob, and has no source yet.
func (c *peerClient) isSought(d Digest) bool {
	ctx, cancel := context.WithTimeout(c.group.Context(), locateTimeout)
	defer cancel()
	var sought atomic.Bool
	var asked []tapestry.ID
	for more := true; more && ctx.Err() == nil; {
		peers := c.locate(ctx, d, asked...)
		var requests sync.WaitGroup
		for _, p := range peers {
			asked = append(asked, tapestry.NodeIDFromPeer(p.ID))
			requests.Go(func() {
				if at, ok := c.progressOf(ctx, p, d); ok && !at.Whole && !at.Head && at.Source == nil {
					sought.Store(true)
					cancel()
				}
			})
		}
		requests.Wait()
		more = len(peers) >= maxPeers && len(asked) < maxKnown
	}
	return sought.Load()
}
