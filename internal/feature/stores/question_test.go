package stores

import (
	"context"
	"testing"
)

// A lookup waits for its servers in turn, so a silent one can use up the time of all.
func TestAnswerCountsAfterTimeout(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	q := &question{ctx: ctx, done: make(chan struct{}), holding: Holding{Own: true}}
	if _, err := q.result(); err == nil {
		t.Error("a question without an answer has a result")
	}
	close(q.done)
	for range 64 { // select chooses at random
		if holding, err := q.result(); err != nil || !holding.Own {
			t.Fatalf("got %+v, %v", holding, err)
		}
	}
}
