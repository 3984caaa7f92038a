package daemon

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// withProgress returns an option that reports the progress of a bulk operation to the client. It
// also calls each, if non-nil, for every object.
func withProgress(ctx context.Context, stage string, objects int, each func(tapestry.GUID, error)) tapestry.BulkOption {
	done, report := control.Progress{Stage: stage, Total: int64(objects)}, control.Watched(ctx)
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
