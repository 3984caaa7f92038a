package journal

import (
	"errors"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The first of three objects is published again during the removal, and the last is acknowledged.
func TestRemovalSurvivesCrash(t *testing.T) {
	for ended, withdrawn := range map[bool]int{false: 2, true: 1} {
		store, ctx, app := memory(), t.Context(), key(0).App
		keys := []pointers.Key{key(0), {GUID: key(1).GUID, App: app}, {GUID: key(2).GUID, App: app}}
		j, list := open(t, store), listOf(t, 1, keys)
		list.App = app
		e, r := j.Lock(keys...), j.NewRemoval()
		err := errors.Join(e.MarkPublishedAs(ctx, list), r.Begin(ctx, e), e.Only(keys[:1]).MarkPublished(ctx))
		e.Unlock()
		if ended {
			_, endErr := r.End(ctx, keys[:2])
			err = errors.Join(err, endErr)
		}
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			_, got, err := Open(ctx, store, "main", self)
			if err != nil || len(got.Withdrawn[app]) != withdrawn || len(got.Published[app]) != 1 || len(got.Segments) > 0 {
				t.Fatalf("ended=%t: %+v, %v", ended, got, err)
			}
			if left := keysBelow(t, store, removals); len(left) > 0 {
				t.Errorf("ended=%t: %v remain", ended, left)
			}
		}
	}
}

func TestDamagedRemovalIsReported(t *testing.T) {
	store := memory()
	j := open(t, store)
	at := j.NewRemoval().at
	for _, value := range [][]byte{[]byte("garbage"), seal(at, []byte{1}), seal(at, []byte{0, 1})} {
		if err := j.put(t.Context(), at, value); err != nil {
			t.Fatal(err)
		}
		if _, _, err := Open(t.Context(), store, "main", self); err == nil || !strings.Contains(err.Error(), at.String()) {
			t.Errorf("%q: got %v, want the key", value, err)
		}
	}
}
