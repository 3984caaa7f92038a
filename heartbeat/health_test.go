package heartbeat

import (
	"testing"
	"time"
)

// Late responses raise the local health score, and timely responses lower it.
func TestHealthFollowsLateResponses(t *testing.T) {
	h := health{maxScore: 7}
	for range 20 {
		h.answered(2*time.Second, time.Second)
	}
	if h.score != 7 {
		t.Errorf("score after late responses = %d, want 7", h.score)
	}
	for range 7 * timelyPerRecovery {
		h.answered(time.Second, time.Second)
	}
	if h.score != 0 {
		t.Errorf("score after timely responses = %d, want 0", h.score)
	}
	never := health{}
	never.answered(2*time.Second, time.Second)
	if never.score != 0 {
		t.Errorf("score with local health disabled = %d, want 0", never.score)
	}
}
