package share

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

func TestLargeFolderIsServedButNotAnnounced(t *testing.T) {
	f := newFileFixture(t)
	share := func(maxAnnounced int) (manifest string) {
		_, err := f.s.share(t.Context(), control.ShareRequest{Dir: f.dir}, maxAnnounced)
		f.must(err)
		text, err := os.ReadFile(f.s.store.manifestPath(f.dir))
		f.must(err)
		return string(text)
	}
	for _, name := range []string{"a", "b", "c"} {
		f.write(name, name, longAgo)
	}
	manifest := share(2)
	f.restart()
	f.s.sweep(t.Context())
	f.want(manifest)
	f.wantServed(true, "a", "b", "c")

	// A single file can still be published, and a former version is forgotten.
	_, err := f.s.Publish(t.Context(), control.PublishRequest{Paths: []string{filepath.Join(f.dir, "a")}})
	f.must(err)
	f.write("b", "edited", longAgo)
	manifest = share(2)
	f.restart()
	f.want(manifest, "a")
	f.wantServed(true, "a", "edited", "c")
	f.wantServed(false, "b")

	_, err = f.s.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{guidOf(manifest)}})
	f.must(err)
	f.wantServed(false, "a", "edited", "c")
	f.restart()
	f.want()
	f.wantServed(false, "a", "edited", "c")

	share(2)
	f.want(share(3), "a", "edited", "c")
}

func TestFailedShareIsReported(t *testing.T) {
	for _, remedy := range []string{"share", "unpublish the manifest", "unpublish the file"} {
		f := newFileFixture(t)
		f.write("a", "a", longAgo)
		manifest := f.s.store.manifestPath(f.dir)
		f.must(os.MkdirAll(manifest, 0o700))
		_, err := f.s.Share(t.Context(), control.ShareRequest{Dir: f.dir})
		if err == nil {
			t.Fatal("a share without a manifest succeeded")
		}
		before := f.s.Conditions()
		f.restart()
		for _, got := range [][]health.Condition{before, f.s.Conditions()} {
			if len(got) != 1 || got[0].Kind != "share_incomplete" {
				t.Errorf("%+v, want only share_incomplete", got)
			}
		}
		f.must(os.Remove(manifest))
		switch remedy {
		case "share":
			_, err = f.s.Share(t.Context(), control.ShareRequest{Dir: f.dir})
		case "unpublish the manifest":
			_, err = f.s.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: distinctGUIDs(f.s.index.At(manifest))})
		default:
			_, err = f.s.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{guidOf("a")}})
		}
		f.must(err)
		f.wantServed(remedy == "share", "a")
		if got := f.s.Conditions(); len(got) > 0 {
			t.Errorf("%s: %+v remains", remedy, got)
		}
	}
}

// A copy's unchanged files are not examined when it is shared again, but they are when served.
func TestCopyServesOnlyItsManifest(t *testing.T) {
	source, f := newFileFixture(t), newFileFixture(t)
	shareCopy := func(b string) error {
		source.write("a", "a", longAgo)
		source.write("b", b, time.Now())
		_, err := source.s.Share(t.Context(), control.ShareRequest{Dir: source.dir})
		f.must(err)
		manifest, err := os.ReadFile(source.s.store.manifestPath(source.dir))
		f.must(err)
		_, err = f.s.Share(t.Context(), control.ShareRequest{Dir: f.dir, Manifest: manifest})
		return err
	}
	f.write("a", "a", longAgo)
	f.write("b", "old", longAgo)
	f.must(shareCopy("old"))
	if shareCopy("new") == nil {
		t.Error("an outdated copy is shared")
	}
	f.write("a", "a", time.Now()) // as after a repair
	f.write("b", "new", longAgo)
	f.must(shareCopy("new"))
	f.restart()
	f.s.sweep(t.Context())
	f.wantServed(true, "a", "new")
	f.wantServed(false, "old")
	f.write("a", "x", longAgo.Add(time.Hour))
	if _, err := f.s.index.Open(t.Context(), guidOf("a")); err == nil {
		t.Error("an edited file is served")
	}
}
