package transfer

import (
	"context"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// This file compares sources for callers that receive data outside a Download or Forward.
const (
	// A source crawls if it sends less than a chunk in crawlTime. A rival gets as long for its sample.
	crawlTime = 3 * time.Second
	// maxSampleBackoff bounds the pause after a sample has failed.
	maxSampleBackoff = 30 * time.Second
	// A probe takes at most 1/probeShare of the bytes that it predicts, and 1/probeTimeShare of the
	// time.
	probeShare     = 128
	probeTimeShare = 16
)

// A CrawlWatch finds a replacement for a source that hangs or crawls. The zero value is ready to
// use. It is not safe for concurrent use.
type CrawlWatch struct {
	sampledAt map[string]int64 // the source's bytes per crawlTime when a rival was last sampled
	failed    map[string]sampleBackoff
}

// A sampleBackoff delays the next sample of a rival that has failed.
type sampleBackoff struct {
	pause time.Duration
	until time.Time
}

// Await waits until the source crawls and one of the rivals is much faster, and calls that one's
// Won. It returns false if ctx is done first. received returns the bytes from the source so far.
func (w *CrawlWatch) Await(ctx context.Context, received func() int64, rivals func(context.Context) []Rival) bool {
	for before := received(); job.Sleep(ctx, crawlTime); before = received() {
		bytes := received() - before
		if bytes >= ChunkSize {
			continue
		}
		for _, rival := range rivals(ctx) {
			if w.race(ctx, rival, bytes) {
				rival.win()
				return true
			}
		}
	}
	return false
}

// race reports whether a rival beats a source that sends the given bytes per crawlTime. It samples
// the rival again only if the source has slowed down, or if the sample has failed.
func (w *CrawlWatch) race(ctx context.Context, rival Rival, bytes int64) bool {
	if earlier, ok := w.sampledAt[rival.Name]; ok && !peerPrice.beats(float64(earlier), float64(bytes)) {
		return false
	}
	if time.Now().Before(w.failed[rival.Name].until) {
		return false
	}
	if w.sampledAt == nil {
		w.sampledAt = map[string]int64{}
		w.failed = map[string]sampleBackoff{}
	}
	length := max(int64(rival.price())*bytes, 1)
	_, rate, err := rival.sample(ctx, 0, length, crawlTime)
	if err != nil {
		pause := min(max(2*w.failed[rival.Name].pause, crawlTime), maxSampleBackoff)
		w.failed[rival.Name] = sampleBackoff{pause, time.Now().Add(pause)}
		return false
	}
	w.sampledAt[rival.Name] = bytes
	return rate*crawlTime.Seconds() >= float64(length)
}

// CanSend predicts whether the rival would send total bytes within limit. It reads at most
// maxSample bytes, at offset 0.
func (r Rival) CanSend(ctx context.Context, total, maxSample int64, limit time.Duration) bool {
	if total <= 0 {
		return true
	}
	length := min(maxSample, total/probeShare+1)
	share := min(float64(length)/float64(total), 1.0/probeTimeShare)
	ctx, cancel := context.WithTimeout(ctx, time.Duration(share*float64(limit)))
	defer cancel()
	body, err := r.Open(ctx, 0, length)
	if err != nil {
		return false
	}
	defer body.Close()
	_, err = io.CopyN(io.Discard, body, length)
	return err == nil
}
