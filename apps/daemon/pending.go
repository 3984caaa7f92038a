package daemon

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// writeRetryInterval separates the attempts of writeOrRetry.
const writeRetryInterval = time.Second

// retriedWrites retries writes to the state directory.
type retriedWrites struct {
	health  *health.Registry
	retries *job.Group
}

// writeOrRetry performs a write without which the daemon can run safely. If the disk is full or
// read-only, it returns nil, reports a condition, and retries until the write succeeds.
func (w retriedWrites) writeOrRetry(what string, write func() error) error {
	err := write()
	if !atomicfile.DiskUnwritable(err) {
		return err
	}
	var latest atomic.Pointer[error]
	latest.Store(&err)
	w.health.Register(what, func() []health.Condition {
		err := *latest.Load()
		if err == nil {
			return nil
		}
		return []health.Condition{{
			Kind: "state_unwritable", Subject: what, Severity: health.Error,
			Text: fmt.Sprintf("cannot write %s: %v", what, err),
			Fix:  health.WriteFix(err),
		}}
	})
	w.retries.Go(func() {
		for *latest.Load() != nil && job.Sleep(w.retries.Context(), writeRetryInterval) {
			err := write()
			latest.Store(&err)
		}
	})
	return nil
}
