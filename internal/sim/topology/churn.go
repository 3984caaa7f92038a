package topology

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// Session is an interval during which a node is up. Times are relative to the start of the trace.
type Session struct {
	Node       int
	Start, End time.Duration
}

// maxTrace limits a trace to a hundred years, in seconds, so that durations cannot overflow.
const maxTrace = 100 * 365 * 24 * 3600

// LoadChurn reads a table with the columns node, start_s and end_s. A node is up during [start,
// end). The sessions of each node must be in chronological order and must not overlap. LoadChurn
// returns all sessions sorted by start time.
func LoadChurn(path string) ([]Session, error) {
	t, err := readTable(path, "churn trace", "node", "start_s", "end_s")
	if err != nil {
		return nil, err
	}
	all, err := readSessions(t)
	slices.SortStableFunc(all, func(a, b Session) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Node, b.Node))
	})
	return all, err
}

func readSessions(t *Table) (all []Session, err error) {
	upUntil := map[int]time.Duration{}
	for row, err := range t.Rows() {
		if err != nil {
			return nil, err
		}
		s, err := session(row)
		if err != nil {
			return nil, err
		}
		if until, ok := upUntil[s.Node]; ok && s.Start < until {
			return nil, row.Errorf("session of node %d starts at %gs, want %gs or later: its session before ends then",
				s.Node, s.Start.Seconds(), until.Seconds())
		}
		upUntil[s.Node] = s.End
		all = append(all, s)
	}
	if len(all) == 0 {
		return nil, t.End().Errorf("no sessions, want lines of node,start_s,end_s")
	}
	return all, nil
}

func session(row Row) (s Session, err error) {
	node, err := row.Number(0, 0, math.MaxInt32)
	if err != nil {
		return s, err
	}
	if node != math.Trunc(node) {
		return s, row.Errorf("field 1 is %s, want a whole number", input.Excerpt(row.Cells[0]))
	}
	start, err := row.Number(1, 0, maxTrace)
	if err != nil {
		return s, err
	}
	end, err := row.Number(2, 0, maxTrace)
	if err == nil && end <= start {
		err = row.Errorf("session from %gs to %gs, want it to end after its start", start, end)
	}
	return Session{Node: int(node), Start: milliseconds(start * 1000), End: milliseconds(end * 1000)}, err
}
