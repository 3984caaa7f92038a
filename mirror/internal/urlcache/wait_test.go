package urlcache

import (
	"context"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// Nothing reads the reply then, so its connection would stay open.
func TestAbandonAfterCloseCancelsTheCheck(t *testing.T) {
	group := job.NewGroup()
	group.Stop()
	u := &request{cache: &Cache{group: group}, known: []representation{{}}}
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	u.abandon(pendingCheck{cancel: cancel})
	if ctx.Err() == nil {
		t.Error("the check goes on")
	}
}
