package transfer

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// A steadyReader returns one byte at a time, at a rate per second.
type steadyReader struct {
	ctx  context.Context
	rate time.Duration
}

func (r steadyReader) Read([]byte) (int, error) {
	if !job.Sleep(r.ctx, time.Second/r.rate) { // bubble: the calling test's
		return 0, r.ctx.Err()
	}
	return 1, nil
}

func steadyRival(rate time.Duration, samples *int) Rival {
	return Rival{Open: func(ctx context.Context, _, _ int64) (io.ReadCloser, error) {
		*samples++
		return io.NopCloser(steadyReader{ctx, rate}), nil
	}}
}

func TestCrawlWatch(t *testing.T) {
	for _, c := range []struct {
		source  []int64       // bytes in each crawlTime
		rival   time.Duration // bytes per second
		samples int
		wins    bool
	}{
		{[]int64{0}, 1, 1, true},
		{[]int64{300}, 201, 1, true},
		{[]int64{300, 150}, 199, 1, false},
		{[]int64{300, 149}, 199, 2, true},
		{[]int64{ChunkSize - 1}, 1, 1, false},
		{[]int64{ChunkSize}, 1, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var calls, samples int
			var total int64
			received := func() int64 { // It is called before and after each period.
				total += c.source[min(calls/2, len(c.source)-1)]
				calls++
				return total
			}
			rivals := func(context.Context) []Rival { return []Rival{steadyRival(c.rival, &samples)} }
			if wins := new(CrawlWatch).Await(ctx, received, rivals); wins != c.wins || samples != c.samples {
				t.Errorf("%+v: wins = %v after %d samples", c, wins, samples)
			}
		})
	}
}

func TestRivalCanSend(t *testing.T) {
	const limit = 10 * time.Second
	synctest.Test(t, func(t *testing.T) {
		for total, want := range map[int64]bool{0: true, 1: true, 9_999: true, 10_001: false, 1 << 40: false} {
			began := time.Now()
			got := steadyRival(1000, new(int)).CanSend(t.Context(), total, 100, limit)
			if took := time.Since(began); got != want || took > limit/probeTimeShare {
				t.Errorf("%d bytes: %v after %v, want %v", total, got, took, want)
			}
		}
	})
}

func TestCrawlWatchRetriesFailedRivalWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var at []time.Duration
		began := time.Now()
		rival := Rival{Open: func(ctx context.Context, _, _ int64) (io.ReadCloser, error) {
			at = append(at, time.Since(began)/time.Second)
			if len(at) < 7 {
				return nil, io.ErrUnexpectedEOF
			}
			return io.NopCloser(steadyReader{ctx, 1}), nil
		}}
		new(CrawlWatch).Await(t.Context(), func() int64 { return 0 }, func(context.Context) []Rival { return []Rival{rival} })
		if want := []time.Duration{3, 6, 12, 24, 48, 78, 108}; !slices.Equal(at, want) {
			t.Errorf("samples after %d s, want %d", at, want)
		}
	})
}
