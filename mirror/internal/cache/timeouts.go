package cache

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// How long a download waits for the overlay and for silent peers depends on what it can save: the
// larger a blob, the more a needless copy from the origin costs.

const (
	// A peer may take minPeerTimeout, timeoutRTTs round trips and timeoutPerMiB to respond, up to
	// requestTimeout. minPeerTimeout exceeds peerVerifyWait.
	minPeerTimeout = 750 * time.Millisecond
	timeoutRTTs    = 6
	timeoutPerMiB  = 30 * time.Millisecond
	// All downloads together may waste maxWaste on lookups and claims, and then 1/wasteShare of
	// the time.
	maxWaste   = 500 * time.Millisecond
	wasteShare = 10
	// A blob of up to tiny bytes costs the origin little more than a request. All the time that
	// peers add to its download is waste, and they are not asked once half of the budget is spent.
	tiny = 64 << 10
)

// probableSize returns the size of the blob as far as the request tells, or 0.
func (b Blob) probableSize() int64 { return min(max(cmp.Or(b.Size, b.SizeHint), 0), maxBlob) }

func (b Blob) isTiny() bool { return 0 < b.probableSize() && b.probableSize() <= tiny }

// hasOrigin reports whether the origin is an alternative to peers.
func (d *download) hasOrigin() bool { return d.blob.Origin != nil && d.originErr == nil }

// peerTimeout returns how long a peer may take to respond.
func (d *download) peerTimeout() time.Duration {
	if !d.hasOrigin() {
		return 2 * requestTimeout // to accept a stream, and then to respond
	}
	return min(minPeerTimeout+timeoutRTTs*d.rtt+time.Duration(d.blob.probableSize()>>20)*timeoutPerMiB, requestTimeout)
}

// A budget limits the time that is lost to roots that are slow, or dead but not yet known to be.
type budget struct {
	mu   sync.Mutex
	full time.Time // when all waste will have been forgotten
}

func (b *budget) left() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maxWaste - max(time.Until(b.full), 0)/wasteShare
}

func (b *budget) spend(d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.full = time.Now().Add(min(max(time.Until(b.full), 0)+wasteShare*max(d, 0), wasteShare*maxWaste))
}

// withinBudget returns the context for a lookup or a claim. That may take as long as the download
// from the origin would, plus what is left of the budget. The caller reports to done whether the
// call has found a peer.
func (d *download) withinBudget(ctx context.Context) (_ context.Context, done func(found bool)) {
	worth, known := d.origins.worth(d.blob)
	if !d.hasOrigin() || !known {
		return ctx, func(bool) {}
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, worth+d.waste.left())
	return ctx, func(found bool) {
		cancel()
		if !found && !d.blob.isTiny() {
			d.waste.spend(time.Since(began) - worth)
		}
	}
}
