// Package apiconv converts the results of a node to those of the control API.
package apiconv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// Progress returns an option that reports the progress of a bulk operation to the client. It
// also calls each, if non-nil, for every object.
func Progress(ctx context.Context, stage string, objects int, each func(tapestry.GUID, error)) tapestry.BulkOption {
	done := control.Progress{Stage: stage, Total: int64(objects)}
	report := control.Watched(ctx)
	return tapestry.OnEach(func(g tapestry.GUID, err error) {
		if each != nil {
			each(g, err)
		}
		done.Done++
		if report != nil {
			report(done)
		}
	})
}

// WithApp adds the application's name to a "not found" error, because the object may exist under
// another application.
func WithApp(err error, app tapestry.AppID) error {
	if errors.Is(err, tapestry.ErrNotFound) && !errors.As(err, new(*tapestry.SilentError)) {
		return fmt.Errorf("%w of the application %s", err, app)
	}
	return err
}

// Replica converts a replica.
func Replica(r tapestry.Replica) control.Replica {
	to := control.Replica{ID: r.ID, Peer: r.Peer.ID.String(), Addrs: []string{}, RTTMs: Millis(r.RTT), Measured: r.Measured, URL: r.URL}
	for _, a := range r.Peer.Addrs {
		to.Addrs = append(to.Addrs, a.String())
	}
	return to
}

// Millis returns d in milliseconds.
func Millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
