package control

import (
	"context"
	"errors"
	"time"
)

type touchKey struct{}

// idleContext is like requestContext, but the timeout restarts at each call of Touch.
func idleContext(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	if timeout == 0 {
		return ctx, func() { cancel(nil) }
	}
	timer := time.AfterFunc(timeout, func() { cancel(Errorf(Timeout, "no data has arrived for %v", timeout)) })
	return context.WithValue(ctx, touchKey{}, func() { timer.Reset(timeout) }), func() { timer.Stop(); cancel(nil) }
}

// Touch reports that a download is making progress, which restarts its timeout.
func Touch(ctx context.Context) {
	if touch, ok := ctx.Value(touchKey{}).(func()); ok {
		touch()
	}
}

// explainIdle replaces err if the timeout of an idleContext has caused it.
func explainIdle(ctx context.Context, err error) error {
	if idle := new(Error); err != nil && errors.As(context.Cause(ctx), &idle) {
		return idle
	}
	return err
}
