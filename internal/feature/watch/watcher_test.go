package watch

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A root without the subscription may have answered the first lookup before it had the change.
func TestLookupIsRepeatedOnceUnlessAllRootsNotify(t *testing.T) {
	const notifiedAt = 5 * time.Second
	for subscribed, want := range map[int][]time.Duration{
		3: {0, notifiedAt, notifiedAt + lookupInterval + confirmDelay},
		4: {0, notifiedAt},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(&overlay.Node{Roots: 4, Acks: 3}, nil)
			w := &watch{changed: job.NewSignal(), roots: make([]rootState, 4)}
			for salt := range subscribed {
				w.roots[salt].id = idspace.ID{1}
			}
			ctx, cancel := context.WithTimeout(t.Context(), pollInterval/2) // before the earliest poll
			defer cancel()
			time.AfterFunc(notifiedAt, w.changed.Notify)
			began := time.Now()
			var lookups []time.Duration
			s.follow(ctx, w, func(context.Context) error {
				lookups = append(lookups, time.Since(began))
				return nil
			})
			if !slices.Equal(lookups, want) {
				t.Errorf("%d of 4 roots: lookups at %v, want %v", subscribed, lookups, want)
			}
		})
	}
}
