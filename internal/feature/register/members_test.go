package register

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// One lookup has ended as unknown, and the roots alone never settle the question.
func TestCreationReturnsToOrdinaryLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ids := newCluster(3)
		c.reliable = true
		r := New("register", ids, c.from(ids[0]), func(f func(context.Context)) bool {
			go f(t.Context())
			return true
		})
		r.discover = func(context.Context, string, bool, func(*wire.RegisterRecord)) error { return overlay.ErrUnknown }
		if found, _ := r.Discover(t.Context()); found {
			t.Fatal("found")
		}
		r.discover = func(ctx context.Context, _ string, rootsOnly bool, _ func(*wire.RegisterRecord)) error {
			if rootsOnly {
				<-ctx.Done()
				return overlay.ErrUnknown
			}
			return overlay.ErrNotFound
		}
		ctx, cancel := context.WithTimeout(t.Context(), overlay.DefaultTimeout)
		defer cancel()
		if _, err := r.Update(ctx, func([]byte) ([]byte, error) { return []byte("value"), nil }); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Second) // bubble: the last requests end
	})
}
