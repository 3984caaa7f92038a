package limits

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// Throttle limits the rates at which one peer's frames are read and its signatures are verified.
// A peer that exceeds a rate is slowed down rather than disconnected, because an honest node also
// sends bursts, for example when many nodes query it at the same time.
type Throttle struct {
	frames, checks *rate.Limiter
	delayed        *atomic.Uint64
	checked        atomic.Int32 // signature checks since the last TakeChecks
}

// NewThrottle returns a throttle with the given rates per second, which are also the burst sizes.
// It increments delayed for each frame or signature that has to wait.
func NewThrottle(frameRate, checkRate int, delayed *atomic.Uint64) *Throttle {
	return &Throttle{
		frames:  rate.NewLimiter(rate.Limit(frameRate), frameRate),
		checks:  rate.NewLimiter(rate.Limit(checkRate), checkRate),
		delayed: delayed,
	}
}

// AwaitFrame blocks until the peer's next frame may be read.
func (t *Throttle) AwaitFrame(ctx context.Context) error { return t.await(ctx, t.frames) }

// AwaitCheck blocks until the peer's next signature may be verified. This keeps one peer from
// monopolizing the CPUs.
func (t *Throttle) AwaitCheck(ctx context.Context) error {
	t.checked.Add(1)
	return t.await(ctx, t.checks)
}

// TakeChecks returns the number of AwaitCheck calls since the previous call of TakeChecks.
func (t *Throttle) TakeChecks() int { return int(t.checked.Swap(0)) }

func (t *Throttle) await(ctx context.Context, l *rate.Limiter) error {
	if l.Allow() {
		return nil
	}
	t.delayed.Add(1)
	return l.Wait(ctx)
}

// maxBanned is the capacity of a BanList. Beyond it, the least recently seen peer is evicted.
const maxBanned = 4096

// BanList is a set of temporarily banned peers. It is safe for concurrent use.
type BanList struct{ until lru.Cache[peer.ID, time.Time] }

// NewBanList returns an empty list.
func NewBanList() *BanList { return &BanList{lru.MustNew[peer.ID, time.Time](maxBanned)} }

// Ban bans p for the duration d.
func (b *BanList) Ban(p peer.ID, d time.Duration) {
	b.until.Add(p, time.Now().Add(d))
}

// Banned reports whether p is currently banned.
func (b *BanList) Banned(p peer.ID) bool {
	until, ok := b.until.Get(p)
	return ok && time.Now().Before(until)
}
