package control

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// This file converts the results of a node to those of the control API.

// ReportProgress returns an option that reports the progress of a bulk operation to the client. It
// also calls each, if non-nil, for every object.
func ReportProgress(ctx context.Context, stage string, objects int, each func(tapestry.GUID, error)) tapestry.BulkOption {
	done := Progress{Stage: stage, Total: int64(objects)}
	report := Watched(ctx)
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

// ReplicaOf converts a replica.
func ReplicaOf(r tapestry.Replica) Replica {
	to := Replica{ID: r.ID, Peer: r.Peer.ID.String(), Addrs: []string{}, RTTMs: Millis(r.RTT), Measured: r.Measured, Weight: r.Weight, URL: r.URL}
	for _, a := range r.Peer.Addrs {
		to.Addrs = append(to.Addrs, a.String())
	}
	return to
}

// Millis returns d in milliseconds.
func Millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
