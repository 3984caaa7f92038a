package job

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestGroupStopWaitsForGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGroup()
		var finished atomic.Bool
		g.Go(func() {
			<-g.Done()
			time.Sleep(time.Minute)
			finished.Store(true)
		})
		g.Stop()
		if !finished.Load() {
			t.Error("Stop returned before the goroutine")
		}
		g.Stop()
	})
}

func TestGroupRejectsGoroutinesAfterCancel(t *testing.T) {
	g := NewGroup()
	if first, second := g.Cancel(), g.Cancel(); !first || second {
		t.Errorf("Cancel returned %v, then %v; want true, then false", first, second)
	}
	if g.Enter() || g.Go(func() { t.Error("goroutine started after Cancel") }) {
		t.Error("a canceled group accepted a goroutine")
	}
	g.Stop()
}
