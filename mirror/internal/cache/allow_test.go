package cache

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func TestRejectedLeftoverStartsNoDownload(t *testing.T) {
	dir, d := t.TempDir(), Digest{1}
	store, err := blobs.Open(dir, 1<<20, nil)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "unfinished", d.String()), []byte("secret"), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	b := Blob{Digest: d, Allow: func(context.Context, Copy) bool { return false }, Started: func() { t.Fatal("Started was called") }}
	for _, transient := range []bool{false, true} {
		if _, err := (&downloader{local: &inventory{store: store}}).start(t.Context(), b, transient); !errors.Is(err, errNotAllowed) {
			t.Errorf("transient %v: %v", transient, err)
		}
	}
}
