package fromlist

import (
	"fmt"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// ChunkSize is the number of objects per request to the daemon. Progress is updated after each.
const ChunkSize = batchesPerChunk * 10_000

// batchesPerChunk is the number of batches that a node has in flight for one call.
const batchesPerChunk = 4

// Operation describes what Run does with a list of objects.
type Operation struct {
	Source string // name of the list in messages: a path, or "-" for standard input
	Verb   string // past participle for messages, such as "published"
	// Send applies the operation to at most ChunkSize objects. It is not called concurrently.
	Send func([]tapestry.GUID) (control.ObjectsReply, error)
}

// Run applies op to every object listed in the input, shows the progress and prints a report. It
// returns an error unless every line was valid and every object succeeded.
func Run(ui *termui.UI, in io.Reader, op Operation) error {
	began, bar := time.Now(), ui.NewBar()
	s := &sender{lines: newLineReader(in, ui.Err, op.Source, ChunkSize), do: op.Send, report: report{Failed: []tapestry.Failure{}}}
	s.show = func() { bar.Advance(op.Verb, s.report.total(), 0) }
	stopped := s.run()
	bar.Clear()
	r := s.report
	r.Invalid, r.WallS = s.lines.invalid, time.Since(began).Seconds()
	if err := ui.Print(r, func(w io.Writer) { reportTable(w, op.Verb, r) }); err != nil {
		return err
	}
	if r.total() == 0 && r.Invalid == 0 && stopped == nil {
		fmt.Fprintf(ui.Err, "%s lists no objects\n", op.Source) // the program that produces the list may have failed
	}
	if r.Missing > 0 {
		fmt.Fprintf(ui.Err, "warning: %s not published under this application, or only by a store\n", termui.Count(r.Missing, "object"))
	}
	return op.failure(r, stopped)
}

// failure returns the command's error for r, or nil if every line succeeded.
func (op Operation) failure(r report, stopped error) error {
	switch {
	case stopped != nil:
		return fmt.Errorf("%s of %d %s: %w", termui.Count(r.Done, "object"), r.total(), op.Verb, stopped)
	case len(r.Failed) > 0:
		return fmt.Errorf("%s not %s; first error: %s", termui.Count(r.failed(), "object"), op.Verb, r.Failed[0].Reason)
	case r.More > 0:
		return fmt.Errorf("%s not %s", termui.Count(r.More, "object"), op.Verb)
	case r.Invalid > 0:
		return fmt.Errorf("%s of %s could not be parsed", termui.Count(r.Invalid, "line"), op.Source)
	}
	return nil
}
