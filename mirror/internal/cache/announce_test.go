package cache

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestBurstsAreAnnouncedInBatches(t *testing.T) {
	for _, c := range []struct {
		blobs    int
		interval time.Duration
		want     []int // the sizes of the batches
	}{
		{singleBurst, 0, nil},
		{singleBurst + 1, 0, []int{1}},
		{100, batchDelay, nil},
		{singleBurst + 40, 19 * time.Millisecond, []int{minBatch, 40 - minBatch}},
		{singleBurst + 15, 290 * time.Millisecond, []int{11, 4}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var b batcher
			var batches []*batch
			var collecting sync.WaitGroup
			for i := range c.blobs {
				if open, first := b.add(Digest{byte(i)}); first {
					batches = append(batches, open)
					collecting.Go(func() { b.collect(t.Context()) })
				}
				time.Sleep(c.interval)
			}
			collecting.Wait()
			var got []int
			for _, closed := range batches {
				got = append(got, len(closed.digests))
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%d blobs, %v apart: batches of %v, want %v", c.blobs, c.interval, got, c.want)
			}
		})
	}
}
