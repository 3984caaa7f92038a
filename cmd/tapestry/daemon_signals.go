package main

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/daemon"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// handleSignals handles a daemon's signals until the process exits. The first SIGINT or SIGTERM
// cancels the returned context, and a second one exits. A SIGHUP waits in hangups until it is read.
func handleSignals(ctx context.Context) (_ context.Context, hangups <-chan os.Signal) {
	reloads, stops := make(chan os.Signal, 1), make(chan os.Signal, 2)
	signal.Notify(reloads, syscall.SIGHUP)
	signal.Notify(stops, os.Interrupt, syscall.SIGTERM)
	signal.Ignore(syscall.SIGPIPE) // keep running if a reader of the output exits
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		first := <-stops
		cancel(errors.New(first.String()))
		<-stops
		os.Exit(int(exitError))
	}()
	return ctx, reloads
}

// abandonTimeout is how long a stop signal waits for a step that cannot be canceled, such as
// opening a file. The state directory tolerates an exit at any point.
const abandonTimeout = time.Second

// errAbandoned means that a stop signal has ended the wait for a step.
var errAbandoned = errors.New("stopped during the start")

// interruptible returns the result of step, or errAbandoned once grace has passed after ctx is
// done. In that case step is still running, and the process must exit.
func interruptible[T any](ctx context.Context, grace time.Duration, step func() (T, error)) (zero T, _ error) {
	var result T
	var err error
	if new(job.Detacher).Do(ctx, grace, func() { result, err = step() }) != nil {
		return zero, errAbandoned
	}
	return result, err
}

// reloadOn reloads the configuration at each signal, until ctx is done.
func reloadOn(ctx context.Context, signals <-chan os.Signal, d *daemon.Daemon) {
	for {
		select {
		case <-signals:
			_, _ = d.Reread() // The daemon logs the outcome.
		case <-ctx.Done():
			return
		}
	}
}
