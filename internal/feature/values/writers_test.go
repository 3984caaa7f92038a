package values

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// sendUpdate records the next update of a writer, given the clocks of the value that it builds on.
func sendUpdate(w *writer, base ...*wire.Clock) update {
	u := update{Bytes: []byte("value")}
	u.clock, u.prior = w.next(base)
	w.sent(u.clock, u.Value)
	return u
}

func TestWriterContinuesAfterRefusedUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		w := newWriters(nil, "").acquire("key")
		accepted := sendUpdate(w).clock
		for count := uint64(2); count < 5; count++ {
			u := sendUpdate(w, accepted)
			if u.clock.Writer != accepted.Writer || u.clock.Count != count {
				t.Fatalf("the clock is %v, want the count %d of writer %d", u.clock, count, accepted.Writer)
			}
			if carried := w.refused(ctx, u); carried || len(w.cached().Bytes) > 0 {
				t.Fatalf("update %d: carried: %v; the cache has %q", count, carried, w.cached().Bytes)
			}
		}
	})
}

func TestRefusedUpdateMayBeCarriedByALaterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		w := newWriters(nil, "").acquire("key")
		first := sendUpdate(w)
		second := sendUpdate(w, first.clock)
		if carried := w.refused(ctx, first); !carried || len(w.cached().Bytes) > 0 {
			t.Errorf("after a later update: carried: %v; the cache has %q", carried, w.cached().Bytes)
		}
		w.turn <- struct{}{}
		if !w.refused(ctx, second) {
			t.Error("an update that is still being prepared does not count")
		}
	})
}
