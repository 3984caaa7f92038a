package download

import (
	"context"
	"testing"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// A releasedDaemon decodes requests like release 0.3.0.
type releasedDaemon struct{ Daemon }

func (releasedDaemon) Download(_ context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	if q.Share != nil {
		return &control.Error{Code: control.BadRequest, Message: `request: json: unknown field "share"`}
	}
	return emit(control.Frame{Done: &control.Fetched{}})
}

func TestShareThroughReleasedDaemon(t *testing.T) {
	g := Getter{Daemon: releasedDaemon{}, Share: true}
	f, err := g.ToDir(t.Context(), [20]byte{1}, Destination{Dir: t.TempDir(), Name: "f"})
	if err != nil {
		t.Fatal(err)
	}
	f.Close()
}
