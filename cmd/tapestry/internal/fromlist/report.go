package fromlist

import (
	"io"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// report counts the outcomes for the objects of a stream.
type report struct {
	Done    int                `json:"done"`
	Failed  []tapestry.Failure `json:"failed"`            // at most tapestry.MaxFailures
	More    int                `json:"more"`              // number of failures omitted from Failed
	Missing int                `json:"missing,omitempty"` // objects of Done that were not published
	Invalid int                `json:"invalid"`
	tapestry.Cost
	WallS float64 `json:"wall_s"`
}

// maxShown is the maximum number of invalid lines, and of failures, that are printed.
const maxShown = 10

// add records the daemon's reply for a chunk with the given number of objects. Objects that the
// reply does not account for count as failed.
func (r *report) add(a control.ObjectsReply, objects int) {
	r.Done += a.Done
	r.Missing += a.Missing
	r.Messages, r.Bytes = r.Messages+a.Messages, r.Bytes+a.Bytes
	listed := a.Failed[:min(len(a.Failed), tapestry.MaxFailures-len(r.Failed))]
	r.Failed = append(r.Failed, listed...)
	r.More += max(a.More, objects-a.Done-len(a.Failed)) + len(a.Failed) - len(listed)
}

// fail records all guids as failed.
func (r *report) fail(guids []tapestry.GUID, reason string) {
	var a control.ObjectsReply
	for _, g := range guids[:min(len(guids), tapestry.MaxFailures-len(r.Failed))] {
		a.Failed = append(a.Failed, tapestry.Failure{GUID: g, Reason: reason})
	}
	r.add(a, len(guids))
}

func (r *report) failed() int { return len(r.Failed) + r.More }

func (r *report) total() int { return r.Done + r.failed() }

func reportTable(w io.Writer, verb string, r report) {
	termui.Row(w, verb, r.Done-r.Missing)
	if r.Missing > 0 {
		termui.Row(w, "not published", r.Missing)
	}
	if n := r.failed(); n > 0 {
		termui.Row(w, "failed", n)
	}
	if r.Invalid > 0 {
		termui.Row(w, "no objects", termui.Count(r.Invalid, "line"))
	}
	termui.Rowf(w, "time", "%.1f s, %.0f a second", r.WallS, float64(r.Done)/r.WallS)
	termui.Rowf(w, "sent", "%s, %s", termui.Count(int(r.Messages), "message"), termui.Size(int64(r.Bytes)))
	for i, f := range r.Failed {
		if i == maxShown {
			termui.Rowf(w, "…", "and %d more", r.failed()-maxShown)
			break
		}
		termui.Row(w, f.GUID, f.Reason)
	}
}
