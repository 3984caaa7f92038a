package download

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/transfer"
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
	all, ended := slices.Clone(q.Items), make([]bool, len(q.Items))
	var stopped time.Time // zero while the daemon works
	share := q.Share
	for {
		var indexes []int
		q.Items = nil
		for i, item := range all {
			if !ended[i] {
				indexes, q.Items = append(indexes, i), append(q.Items, item)
			}
		}
		if len(indexes) == 0 {
			return nil
		}
		if share != nil {
			q.Share = &control.Sharing{Dir: share.Dir}
			for _, i := range indexes {
				q.Share.Paths = append(q.Share.Paths, share.Paths[i])
			}
		}
		var emitErr error
		err := r.Daemon.Download(ctx, q, func(f control.Frame) error {
			r.began, stopped, f.Item = true, time.Time{}, indexes[f.Item]
			switch item := &all[f.Item]; {
			case f.Done != nil, f.Failed != nil, f.Verified && f.Offset == 0 && !q.Folder.IsZero():
				ended[f.Item] = true
			case !f.Verified: // It may overwrite verified data.
				item.Checkpoint = transfer.Checkpoint{Size: item.Size}
			case f.Offset > 0:
				item.Checkpoint = f.Checkpoint
			}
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
