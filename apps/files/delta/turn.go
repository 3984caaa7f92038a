package delta

import (
	"context"
	"errors"
	"io"
	"time"
)

// A server has stalled unless it sends minProgress bytes in each stallTimeout.
const (
	stallTimeout = 10 * time.Second
	minProgress  = 1 << 10
)

var errLate = errors.New("it is another server's turn")

// A turn is the time in which one server is asked. It ends if the server stalls or is late.
type turn struct {
	ctx         context.Context
	cancel      context.CancelCauseFunc
	stall, pace *watchdog // pace may be nil
	responded   bool
}

func beginTurn(ctx context.Context) *turn {
	ctx, cancel := context.WithCancelCause(ctx)
	return &turn{ctx: ctx, cancel: cancel, stall: newWatchdog(minProgress, stallTimeout, func() { cancel(nil) })}
}

// requirePace makes the server late unless it sends the given bytes in each step.
func (t *turn) requirePace(bytes int64, step time.Duration) {
	t.pace = newWatchdog(bytes, step, func() { t.cancel(errLate) })
}

func (t *turn) end() (late bool) {
	t.cancel(nil)
	t.stall.timer.Stop()
	if t.pace != nil {
		t.pace.timer.Stop()
	}
	return context.Cause(t.ctx) == errLate
}

// A turnReader reports the bytes of responses to a turn.
type turnReader struct {
	from io.Reader
	*turn
	mayWait bool // the server may have to hash a file first
}

func (r turnReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if n == 0 {
		return 0, err
	}
	if r.mayWait && IsKeepalive(p[:n]) {
		r.stall.restart()
		return n, err
	}
	r.responded = true
	r.stall.add(n)
	if r.pace != nil {
		r.pace.add(n)
	}
	return n, err
}

// A watchdog calls a function unless a quota of bytes arrives in each period.
type watchdog struct {
	quota, arrived int64
	period         time.Duration
	timer          *time.Timer
}

func newWatchdog(quota int64, period time.Duration, expired func()) *watchdog {
	return &watchdog{quota: quota, period: period, timer: time.AfterFunc(period, expired)}
}

func (w *watchdog) add(bytes int) {
	w.arrived += int64(bytes)
	if w.arrived >= w.quota {
		w.restart()
	}
}

func (w *watchdog) restart() {
	w.arrived = 0
	w.timer.Reset(w.period)
}
