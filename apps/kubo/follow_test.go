package kubo

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// generate returns the lines of refs/local for the contents "0" to count-1.
func generate(count int) (lines []byte) {
	for i := range count {
		lines = fmt.Appendf(lines, refLine, cidOf(fmt.Sprint(i)))
	}
	return lines
}

// Kubo freezes during a listing and has a new block when it resumes. The length of the pause must
// not delay the next listing, whether or not Kubo was hidden or withdrawn meanwhile.
func TestPausedKuboIsAnnouncedAgain(t *testing.T) {
	for _, pause := range []time.Duration{12 * time.Second, 90 * time.Second, 30 * time.Minute} {
		t.Run(pause.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := follow(t, "all", func(f *fake) { f.blocks = []string{"a"} })
				b.expect(time.Minute, "a", b.kubo.addrs)
				b.kubo.set(func(f *fake) { f.pauseFor = pause })
				time.Sleep(listInterval)
				synctest.Wait() // The listing may be due at this very instant.
				var resumes time.Time
				b.kubo.set(func(f *fake) { resumes = f.frozen })
				time.Sleep(time.Until(resumes) + time.Millisecond)
				b.kubo.set(func(f *fake) { f.blocks = []string{"a", "b"} })
				b.expect(pollInterval+time.Second, "a", b.kubo.addrs)
				b.expect(listInterval, "b", b.kubo.addrs)
			})
		})
	}
}

// A Kubo that returns from an outage is listed at once, even if the follower was backing off.
func TestReturnEndsBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := follow(t, "all", func(f *fake) { f.broken = true })
		time.Sleep(10 * time.Minute)
		for _, content := range []string{"a", "b", "c"} { // at different phases of the backoff
			b.kubo.set(func(f *fake) { f.broken, f.down = true, true })
			time.Sleep(80 * time.Second)
			b.kubo.set(func(f *fake) { f.broken, f.down, f.blocks = false, false, []string{content} })
			b.expect(pollInterval+time.Second, content, b.kubo.addrs)
		}
	})
}

// Kubo returns while the withdrawal of its content waits for unreachable nodes. It is announced
// without waiting for that, and the withdrawal does not remove anything later.
func TestReturnCancelsWithdrawal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := follow(t, "all", func(f *fake) { f.generated = generate(200) })
		b.expect(time.Minute, "0", b.kubo.addrs)
		b.kubo.set(func(f *fake) { f.down = true })
		time.Sleep(withdrawAfter - pollInterval)
		b.network.Cut(0, 2)
		b.network.Cut(1, 2)
		for b.nodes[2].Status().Published > 200 {
			time.Sleep(100 * time.Millisecond)
		}
		b.kubo.set(func(f *fake) { f.down = false })
		time.Sleep(pollInterval + time.Second)
		if s := b.follower.State(); s.Trouble != "" {
			t.Errorf("after Kubo has returned: %+v", s)
		}
		b.network.Heal(0, 2)
		b.network.Heal(1, 2)
		time.Sleep(5 * time.Minute)
		for i := range 200 {
			b.expect(0, fmt.Sprint(i), b.kubo.addrs)
		}
	})
}

// A listing that ends early because Kubo exits withdraws nothing.
func TestListingAtExitIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := follow(t, "all", func(f *fake) { f.blocks = []string{"a", "b"} })
		b.expect(time.Minute, "b", b.kubo.addrs)
		before := b.nodes[2].Status().Published
		b.kubo.set(func(f *fake) { f.exiting = true })
		time.Sleep(time.Minute)
		if after := b.nodes[2].Status().Published; after != before {
			t.Errorf("%d objects are published, want %d", after, before)
		}
	})
}

func TestLostBlockHidesNoNewPin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := follow(t, "pinned", func(f *fake) { f.roots = []string{"old"} })
		b.expect(time.Minute, "old", b.kubo.addrs)
		b.kubo.set(func(f *fake) { f.lostBlock, f.roots = true, []string{"new"} })
		b.expect(time.Minute, "new", b.kubo.addrs)
		b.expect(0, "old", b.kubo.addrs)
		if all := b.follower.Conditions(); len(all) != 1 || !strings.Contains(all[0].Text, "not found locally") {
			t.Errorf("the conditions are %v", all)
		}
		b.kubo.set(func(f *fake) { f.lostBlock = false })
		b.expect(2*time.Minute, "old", nil)
	})
}

// The poll of an unchanged repository allocates little for each block.
func TestPollAllocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks, polls = 10_000, 6
		b := follow(t, "all", func(f *fake) { f.generated = generate(blocks) })
		b.expect(time.Minute, fmt.Sprint(blocks-1), b.kubo.addrs)
		var before, after runtime.MemStats
		b.kubo.set(func(f *fake) { f.listed = 0 })
		runtime.ReadMemStats(&before)
		time.Sleep(polls * listInterval)
		runtime.ReadMemStats(&after)
		b.kubo.set(func(f *fake) {
			perBlock := float64(after.Mallocs-before.Mallocs) / float64(f.listed*blocks)
			t.Logf("%d polls, %.2f allocations per block", f.listed, perBlock)
			if f.listed < polls-1 || perBlock > 2 {
				t.Errorf("want at least %d polls with at most 2 allocations per block", polls-1)
			}
		})
	})
}
