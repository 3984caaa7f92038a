package daemon

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// wantServed checks whether the daemon serves the given contents.
func (f *fileFixture) wantServed(served bool, contents ...string) {
	f.Helper()
	for _, data := range contents {
		if _, err := f.d.index.Size(guidOf(data)); err == nil != served {
			f.Fatalf("%q: served is not %v: %v", data, served, err)
		}
	}
}

func TestLargeFolderIsServedButNotAnnounced(t *testing.T) {
	f := newFileFixture(t)
	share := func(maxAnnounced int) (manifest string) {
		_, err := (&api{f.d}).share(t.Context(), control.ShareRequest{Dir: f.dir}, maxAnnounced)
		f.must(err)
		text, err := os.ReadFile(f.d.manifestPath(f.dir))
		f.must(err)
		return string(text)
	}
	for _, name := range []string{"a", "b", "c"} {
		f.write(name, name, longAgo)
	}
	manifest := share(2)
	f.restart()
	f.d.sweep(t.Context())
	f.want(manifest)
	f.wantServed(true, "a", "b", "c")

	// A single file can still be published, and a former version is forgotten.
	_, err := (&api{f.d}).Publish(t.Context(), control.PublishRequest{Paths: []string{filepath.Join(f.dir, "a")}})
	f.must(err)
	f.write("b", "edited", longAgo)
	manifest = share(2)
	f.restart()
	f.want(manifest, "a")
	f.wantServed(true, "a", "edited", "c")
	f.wantServed(false, "b")

	_, err = (&api{f.d}).Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{guidOf(manifest)}})
	f.must(err)
	f.wantServed(false, "a", "edited", "c")
	f.restart()
	f.want()
	f.wantServed(false, "a", "edited", "c")

	share(2)
	f.want(share(3), "a", "edited", "c")
}
