package main

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/logtap"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// flushTimeout is how long an exiting daemon waits for the readers of its output, once before its
// final message and once after it.
const flushTimeout = time.Second

// daemonOutput is the log and the standard streams of a daemon. Writing to them does not block.
type daemonOutput struct {
	log     *slog.Logger
	level   slog.LevelVar
	tap     logtap.Tap
	streams []*logtap.Stream
}

// openOutput sends all further output of the process through c.output.
func (c *cli) openOutput() error {
	o := &c.output
	stdout, err := o.intercept("standard output", &os.Stdout)
	if err != nil {
		return err
	}
	stderr, err := o.intercept("standard error", &os.Stderr)
	if err != nil {
		return err
	}
	c.Out, c.Err = stdout, stderr
	o.streams = []*logtap.Stream{stdout, stderr}
	options := &slog.HandlerOptions{Level: &o.level, ReplaceAttr: redactError}
	var handler slog.Handler = slog.NewTextHandler(stderr, options)
	if c.JSON {
		handler = slog.NewJSONHandler(stderr, options)
	}
	o.tap.Ignore = routineLogs
	o.log = slog.New(o.tap.Wrap(handler))
	return nil
}

func (o *daemonOutput) intercept(name string, std **os.File) (*logtap.Stream, error) {
	return logtap.Intercept(name, std, func(lines int) {
		o.log.Error("lines were dropped because the reader of "+name+" did not keep up", "dropped", lines)
	})
}

// redactError removes tokens from errors, which may quote one that is in the wrong place.
func redactError(_ []string, a slog.Attr) slog.Attr {
	if a.Key == "error" {
		a.Value = slog.StringValue(token.Redact(a.Value.String()))
	}
	return a
}

func (o *daemonOutput) conditions() (all []health.Condition) {
	for _, s := range o.streams {
		all = append(all, s.Conditions()...)
	}
	return all
}

// flush prepares for the exit. It does nothing in commands other than the daemon.
func (o *daemonOutput) flush() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	for _, s := range o.streams {
		s.ClosePipe()
	}
	for _, s := range o.streams {
		s.Flush(ctx)
	}
}
