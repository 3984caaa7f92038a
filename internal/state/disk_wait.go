package state

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// writeTimeout is how long a running node waits for a write to its state directory.
	writeTimeout = 30 * time.Second
	// diskGrace is how long a wait continues after its context is done. It lets a working disk
	// finish.
	diskGrace = time.Second
)

var errNoResponse = errors.New("the disk of the state directory does not respond")

// A diskWaiter bounds a program's waits for its state directory. A write that it has abandoned may
// still take effect, but does so before any later one. A nil diskWaiter waits without a limit.
type diskWaiter struct {
	tasks   job.Detacher
	waiting context.Context // done when the node stops
	stop    context.CancelFunc
}

func newDiskWaiter() *diskWaiter {
	w := new(diskWaiter)
	w.waiting, w.stop = context.WithCancel(context.Background())
	return w
}

func (w *diskWaiter) do(write func() error) error {
	if w == nil {
		return write()
	}
	ctx, cancel := context.WithTimeout(w.waiting, writeTimeout)
	defer cancel()
	var err error
	if w.tasks.Do(ctx, diskGrace, func() { err = write() }) != nil {
		return errNoResponse
	}
	return err
}
