package delegated

import (
	"context"
	"testing"

	"github.com/tapestry-dolr/tapestry"
)

// If a bulk request times out, the reply still accounts for every object as done or failed.
func TestObjectsReplyCountsUntriedAsFailed(t *testing.T) {
	const asked, done, failures = 5000, 1200, 1500
	var guids []tapestry.GUID
	names, tried := map[tapestry.GUID]string{}, map[tapestry.GUID]bool{}
	var failed []tapestry.Failure
	for i := range asked {
		g := tapestry.GUIDFromBytes([]byte{byte(i), byte(i >> 8)})
		guids, names[g], tried[g] = append(guids, g), g.String(), i < done+failures
		if i < tapestry.MaxFailures {
			failed = append(failed, tapestry.Failure{GUID: g, Reason: "busy"})
		}
	}
	r := ObjectsReply{Done: done, More: failures - len(failed)}
	r = r.withFailures(append(failed, untried(guids, tried, context.DeadlineExceeded)...), names)
	if r.Done+len(r.Failed)+r.More != asked || len(r.Failed) != tapestry.MaxFailures {
		t.Errorf("%d done, %d failed and %d more, of %d", r.Done, len(r.Failed), r.More, asked)
	}
	if all := untried(guids, tried, nil); len(all) != 0 {
		t.Errorf("%d failed without an error", len(all))
	}
}
