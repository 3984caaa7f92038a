package cache

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// maxWriteRate is how many bytes per millisecond other programs are assumed to write at most.
	maxWriteRate = 2 << 20
	// minSpaceInterval and maxSpaceInterval bound the time between two checks of the free space.
	minSpaceInterval = 10 * time.Millisecond
	maxSpaceInterval = time.Second
	// spaceWarningInterval is how often a lack of space is logged.
	spaceWarningInterval = time.Hour
)

// Space is the free space of a file system, and how much of it the cache must leave, in bytes.
type Space struct{ Free, Floor int64 }

// KeepFree makes the cache leave the floor free, also when other programs write. Call it once.
func (c *Cache) KeepFree(measure func() Space) {
	c.store.KeepFree(func() int64 {
		s := measure()
		return s.Free - s.Floor
	})
	c.group.Go(func() { c.watchSpace(measure) })
}

// Retain makes the floor evict nothing. Call it before KeepFree.
func (c *Cache) Retain() { c.store.Retain() }

func (c *Cache) watchSpace(measure func() Space) {
	var warned time.Time
	for {
		gone := c.store.Trim()
		if len(gone) > 0 {
			c.group.Go(func() { c.announcer.withdraw(gone) })
		}
		s := measure()
		// Check again before half of the floor can be used up.
		wait := time.Duration(min((s.Free-s.Floor/2)/maxWriteRate, maxSpaceInterval.Milliseconds())) * time.Millisecond
		if s.Free < s.Floor && !c.store.Fits(0) { // eviction cannot restore the floor
			if len(gone) == 0 && !c.store.Downloading() {
				wait = maxSpaceInterval
			}
			if time.Since(warned) >= spaceWarningInterval {
				warned = time.Now()
				logger.Warnw("the disk has less free space than --mirror-min-free, so content is served without caching",
					"condition", "mirror_disk_low", "free_bytes", s.Free, "min_free_bytes", s.Floor)
			}
		}
		if !job.Sleep(c.group.Context(), max(wait, minSpaceInterval)) {
			return
		}
	}
}
