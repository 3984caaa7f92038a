package placement_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
)

// atRoots counts the roots that are known to have an object.
type atRoots map[idspace.ID]int

func (atRoots) OnSought(env.Env, pointers.Key) {}

func (a atRoots) OnPlaced(_ env.Env, _ uint64, guid idspace.ID, placed bool) {
	if placed {
		a[guid]++
	}
}

// A node that has lost all others is the root of every key by its own tables. It must not say that
// a new batch is at its roots before it knows that it is alone.
func TestANodeThatHasLostAllOthersConfirmsNoBatch(t *testing.T) {
	s, placed, unsure := begin(t, pointers.Limits{}, placement.Config{}), make(atRoots), true
	s.placer.SetPublisher(placed)
	s.placer.Unsure = func() bool { return unsure }
	guids := []idspace.ID{s.ID("x"), s.ID("y")}
	part, err := batch.Build(idspace.Hex, guids, roots)
	if err != nil {
		t.Fatal(err)
	}
	rec := pointerOf(s, "me", guids[0], 1)
	part.Commit(rec)
	s.step(func() { s.placer.Serve(s, 1, envtest.Pointer("me", rec), part, s.Now().Add(10*time.Second)) })
	s.pass(5 * time.Second)
	if len(placed) > 0 {
		t.Errorf("confirmed while all others are lost: %v", placed)
	}
	unsure = false
	s.pass(3 * time.Second)
	for _, guid := range guids {
		if placed[guid] != roots {
			t.Errorf("%s is at %d roots, want %d", guid.Short(), placed[guid], roots)
		}
	}
}
