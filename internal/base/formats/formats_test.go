package formats_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/internal/base/formats"
)

func TestUpdateRefusesNewerFormats(t *testing.T) {
	old, later := formats.Parts{"files": 1, "values": 1}, formats.Parts{"files": 1, "values": 2, "songs": 1}
	first, err := formats.Update(nil, old, "v1")
	if err != nil || first == nil {
		t.Fatalf("without a stamp: %q, %v", first, err)
	}
	if again, err := formats.Update(first, old, "v1.1"); err != nil || again != nil {
		t.Errorf("with the same formats: %q, %v", again, err)
	}
	second, err := formats.Update(first, later, "v2")
	if err != nil || second == nil {
		t.Fatalf("with newer formats: %q, %v", second, err)
	}
	_, err = formats.Update(second, old, "v1.1")
	if !errors.Is(err, formats.ErrNewer) {
		t.Fatalf("the older program: %v", err)
	}
	for _, want := range []string{"format 2 of values", "v1.1, reads up to format 1", "run v2 or a newer one", "nothing was changed"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error %q does not say %q", err, want)
		}
	}

	// The stamp keeps the version of a part that the older release does not know.
	without := formats.Parts{"files": 1, "values": 2}
	if kept, err := formats.Update(second, without, "v1.9"); err != nil || kept != nil {
		t.Errorf("without a part: %q, %v", kept, err)
	}
}

func TestCheckStampsDatastore(t *testing.T) {
	store, at := datastore.NewMapDatastore(), datastore.NewKey("/a/formats")
	if err := formats.Check(t.Context(), store, at, formats.Parts{"values": 2}); err != nil {
		t.Fatal(err)
	}
	written, err := store.Get(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	if err := formats.Check(t.Context(), store, at, formats.Parts{"values": 1}); !errors.Is(err, formats.ErrNewer) {
		t.Errorf("an older program: %v", err)
	}
	if after, err := store.Get(t.Context(), at); err != nil || string(after) != string(written) {
		t.Errorf("the stamp was %q and is %q, %v", written, after, err)
	}
	store.Put(t.Context(), at, []byte("{"))
	if err := formats.Check(t.Context(), store, at, formats.Parts{"values": 2}); err == nil {
		t.Error("a damaged stamp passes")
	}
}
