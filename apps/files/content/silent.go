package content

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// SilentError means that the servers of an object are known, but none of them answers.
type SilentError struct{ Servers []tapestry.ID }

// Error names the server if there is only one.
func (e *SilentError) Error() string {
	if len(e.Servers) == 1 {
		return fmt.Sprintf("its only server, %s, does not answer", e.Servers[0])
	}
	return fmt.Sprintf("none of its %d servers answers", len(e.Servers))
}

// Unwrap returns tapestry.ErrUnknown, because the object may be back in a moment.
func (e *SilentError) Unwrap() error { return tapestry.ErrUnknown }

// nobody is an application that no node has. A node that replies that it does not have it is
// alive.
const nobody tapestry.AppID = "is-there-anybody"

// probeTimeout is how long a server may take to answer. On a busy machine that takes seconds.
const probeTimeout = 8 * time.Second

// Silent probes all servers concurrently. It returns nil as soon as one
// of them answers, and otherwise a SilentError.
func Silent(ctx context.Context, n Overlay, servers []tapestry.ID) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for range answers(ctx, n, servers) {
		return nil
	}
	return &SilentError{servers}
}

// Answering probes all servers concurrently, and returns those that answer before ctx ends.
func Answering(ctx context.Context, n Overlay, servers []tapestry.ID) []tapestry.ID {
	return slices.Collect(answers(ctx, n, servers))
}

// answers yields the servers that are alive, in the order of their answers.
func answers(ctx context.Context, n Overlay, servers []tapestry.ID) iter.Seq[tapestry.ID] {
	return func(yield func(tapestry.ID) bool) {
		there := make(chan tapestry.ID, len(servers))
		for _, id := range servers {
			go func() {
				if _, err := n.RouteToNode(overlay.Public(ctx), id, nobody, nil, tapestry.Exactly); !isAnswer(err) {
					id = tapestry.ID{}
				}
				there <- id
			}()
		}
		for range servers {
			if id := <-there; !id.IsZero() && !yield(id) {
				return
			}
		}
	}
}

// isAnswer reports whether a message that ended with err has reached a node.
func isAnswer(err error) bool {
	return err == nil || errors.As(err, new(tapestry.HandlerError)) ||
		errors.Is(err, tapestry.ErrNoHandler) || errors.Is(err, tapestry.ErrBusy)
}
