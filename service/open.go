package service

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

const (
	// openTimeout bounds the wait for a replica to accept or refuse a connection.
	openTimeout = defaultAdmitTimeout + 5*time.Second
	// lastOpenTimeout replaces it for a responsive replica if no other can take the call.
	lastOpenTimeout = balancing.BackendTimeout + 5*time.Second
)

var errOpenTimeout = errors.New("replica has neither accepted nor refused the connection")

// An openMode determines how long an attempt to open a connection may take.
type openMode uint8

const (
	openNormal     openMode = iota
	openUnlessSlow          // the replica may refuse with mux.Slow
	openLast                // lastOpenTimeout applies
)

// openModeKey is the context key that passes an openMode through an http.Transport.
type openModeKey struct{}

// A dialError is the failure to open a connection, after which nothing has reached the replica's
// application.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

// open opens a connection, unless the link is abandoned or the timeout of mode passes first.
func (k *link) open(ctx context.Context, mode openMode) (*mux.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer k.onAbandon(cancel)()
	ctx, stop := context.WithTimeoutCause(ctx, lastOpenTimeout, errOpenTimeout)
	defer stop()
	timer := time.AfterFunc(openTimeout, func() {
		if status, _ := k.channel.Status(); mode != openLast || status.Unresponsive {
			cancel(errOpenTimeout)
		}
	})
	defer timer.Stop()
	open := k.channel.Open
	if mode == openUnlessSlow {
		open = k.channel.OpenUnlessSlow
	}
	c, err := open(ctx)
	if err != nil {
		return nil, dialError{err}
	}
	return c, nil
}
