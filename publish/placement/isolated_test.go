package placement_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// placedCounter is a Publisher that counts the roots that have acknowledged each object.
type placedCounter map[idspace.ID]int

func (placedCounter) OnSought(env.Env, pointers.Key) {}

func (a placedCounter) OnPlaced(_ env.Env, _ uint64, guid idspace.ID, placed bool) {
	if placed {
		a[guid]++
	}
}

// An isolated node is the root of every key according to its own routing tables. It must not tell
// the publisher that a batch has reached its roots until it knows that no other node exists.
func TestBatchNotAcknowledgedWhileIsolated(t *testing.T) {
	placed, isolated := make(placedCounter), true
	s := newHarness(t, pointers.Limits{}, placement.Config{}, func(d *placement.Deps) {
		d.Isolated = func() bool { return isolated }
	})
	s.placer.SetPublisher(placed)
	guids := []idspace.ID{s.ID("x"), s.ID("y")}
	part, err := batch.Build(idspace.Hex, guids, roots)
	if err != nil {
		t.Fatal(err)
	}
	rec := pointerOf(s, "me", guids[0], 1)
	part.Commit(rec)
	s.step(func() { s.placer.Serve(s, 1, envtest.Pointer("me", rec), part, s.Now().Add(10*time.Second)) })
	s.advance(5 * time.Second)
	if len(placed) > 0 {
		t.Errorf("acknowledged while isolated: %v", placed)
	}
	isolated = false
	s.advance(3 * time.Second)
	for _, guid := range guids {
		if placed[guid] != roots {
			t.Errorf("%s is at %d roots, want %d", guid.Short(), placed[guid], roots)
		}
	}
}
