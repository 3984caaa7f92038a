package daemon

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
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

// progressSink is a content.Sink that reports download progress.
type progressSink struct {
	content.FileSink
	report func(control.Progress) // nil if the client did not ask for progress
	done   control.Progress
}

// Expect records the size of the file.
func (f *progressSink) Expect(size int64) { f.done.Total = size }

// Write implements io.Writer.
func (f *progressSink) Write(p []byte) (int, error) {
	n, err := f.FileSink.Write(p)
	f.done.Done += int64(n)
	if f.report != nil {
		f.report(f.done)
	}
	return n, err
}

// Reset truncates the file and restarts the count.
func (f *progressSink) Reset() error {
	f.done.Done = 0
	return f.FileSink.Reset()
}
