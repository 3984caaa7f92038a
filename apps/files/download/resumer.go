package download

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// RestartTimeout is how long a daemon may take to restart.
	RestartTimeout = time.Minute
	// retryDelay is the pause between two attempts to reach the daemon.
	retryDelay = 500 * time.Millisecond
)

// A Resumer is a Daemon whose downloads continue after the daemon has restarted. Until the first
// frame has arrived, an absent daemon is an error. It is not safe for concurrent use.
type Resumer struct {
	Daemon
	Wait    time.Duration // for each restart
	Waiting func()        // called when the wait begins

	began bool // a frame has arrived
}

// Download implements control.Downloader.
func (r *Resumer) Download(ctx context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	var stopped time.Time // zero while the daemon works
	for rest := newRemainder(q); ; {
		next, indexes := rest.request()
		if len(indexes) == 0 {
			return nil
		}
		var emitErr error
		err := r.Daemon.Download(ctx, next, func(f control.Frame) error {
			r.began, stopped, f.Item = true, time.Time{}, indexes[f.Item]
			rest.advance(f)
			emitErr = emit(f)
			return emitErr
		})
		if emitErr != nil || !r.began || !isAway(err) {
			return err
		}
		if stopped.IsZero() {
			stopped = time.Now()
			r.Waiting()
		}
		if time.Since(stopped) >= r.Wait || !job.Sleep(ctx, retryDelay) {
			return err
		}
	}
}

// isAway reports whether err means that the daemon is stopping, absent or starting.
func isAway(err error) bool {
	e, ok := errors.AsType[*control.Error](err)
	return ok && (e.Code == control.NoDaemon || e.Code == control.NotJoined)
}
