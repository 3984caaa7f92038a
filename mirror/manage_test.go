package mirror_test

import (
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/repotest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func smallCache(_ int, cfg *mirror.Config) { cfg.MaxBytes = 1 << 20 }

func (f *fleet) pull(name string, pin bool) {
	f.t.Helper()
	f.preheat(mirror.PreheatRequest{Name: name, Pin: pin}, "", "done")
}

// evictUnpinned pulls images that fill a small cache several times.
func (f *fleet) evictUnpinned() {
	f.t.Helper()
	for i := range byte(10) {
		f.image("filler", "1", 100+i, 300<<10)
		f.wait(time.Minute) // until the tag is resolved again
		f.pull("reg.test/filler:1", false)
	}
}

func TestPinsLastUntilNoNameNeedsThem(t *testing.T) {
	t.Parallel()
	inFleet(t, 1, smallCache, func(t *testing.T, f *fleet) {
		base, old, current := f.origin.Layer("app", layer(1, 100<<10)), f.origin.Layer("app", layer(2, 100<<10)), f.origin.Layer("app", layer(3, 100<<10))
		f.origin.Image("app", "base", base)
		f.origin.Image("app", "latest", base, old)
		f.pull("reg.test/app:base", true)
		f.pull("reg.test/app", true)
		f.origin.Image("app", "latest", base, current)
		f.wait(time.Minute)
		f.pull("reg.test/app", true)
		f.check(f.mirrors[0].Close())
		f.start(0)
		f.evictUnpinned()
		f.wantHolders(old)
		f.wantHolders(current, 0)

		f.image("large", "1", 4, 900<<10)
		f.preheat(mirror.PreheatRequest{Name: "reg.test/large:1"}, "", "besides its pinned files")

		f.preheat(mirror.PreheatRequest{Name: "reg.test/app:latest", Unpin: true}, "", "done")
		f.evictUnpinned()
		f.wantHolders(current)
		f.wantHolders(base, 0)
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app", Unpin: true}, "", "done")
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app", Unpin: true}, "", "not pinned")
		f.evictUnpinned()
		f.wantHolders(base)
	})
}

func TestRemove(t *testing.T) {
	t.Parallel()
	inFleet(t, 1, nil, func(t *testing.T, f *fleet) {
		m := f.mirrors[0]
		base, top, other := f.origin.Layer("app", layer(1, 1000)), f.origin.Layer("app", layer(2, 1000)), f.image("other", "1", 3, 1000)
		f.origin.Image("app", "base", base)
		f.origin.Index("app", "top", f.origin.Image("app", "inner", base, top))
		f.pull("reg.test/app:base", true)
		f.pull("reg.test/app:top", false)
		f.pull("reg.test/other:1", true)
		for selector, want := range map[string]error{
			"reg.test/app:3": mirror.ErrNotCached, "reg.test/ap": mirror.ErrNotCached, "sha256:12": tapestry.ErrOption, "*": tapestry.ErrOption,
		} {
			if _, err := m.Remove(t.Context(), "reg.test/other", selector); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", selector, err, want)
			}
		}
		f.wantHolders(other, 0)

		report, err := m.Remove(t.Context(), "reg.test/app:top")
		if err != nil || len(report.Removed) != 4 || len(report.Kept) != 1 || !slices.Equal(report.Kept[0].PinnedBy, []string{"reg.test/app:base"}) {
			t.Errorf("got %+v, %v", report, err)
		}
		f.wantHolders(top)
		f.wantHolders(base, 0)

		_, err = m.Remove(t.Context(), "reg.test/app", other.Digest.Encoded()[:12])
		f.check(err)
		left, err := m.List(t.Context())
		f.check(err)
		if len(left) != 2 { // the manifest and the config
			t.Errorf("left: %+v", left)
		}
		for _, e := range left {
			if !slices.Equal(e.Sources, []string{"reg.test/other"}) || !e.Public || !e.Pinned {
				t.Errorf("left: %+v", e)
			}
		}
	})
}

func TestVerifyRemovesCorruptFiles(t *testing.T) {
	t.Parallel()
	inFleet(t, 1, nil, func(t *testing.T, f *fleet) {
		l := f.image("app", "1", 1, 5000)
		f.pull("reg.test/app:1", true)
		f.check(filepath.WalkDir(f.configs[0].Folder, func(path string, e fs.DirEntry, err error) error {
			if info, _ := os.Stat(path); err == nil && e.Name() == l.Digest.Encoded() && info.Size() == l.Size {
				// The damage is silent: the size and the modification time stay the same.
				err = errors.Join(os.WriteFile(path, layer(2, 5000), 0o600), os.Chtimes(path, info.ModTime(), info.ModTime()))
			}
			return err
		}))
		report, err := f.mirrors[0].Verify(t.Context(), nil)
		if err != nil || report.Files != 2 || len(report.Damaged) != 1 || report.Damaged[0].Digest != l.Digest.String() {
			t.Errorf("got %+v, %v", report, err)
		}
		f.wantHolders(l)
		f.pull("reg.test/app:1", false)
		if report, err := f.mirrors[0].Verify(t.Context(), nil); err != nil || report.Files != 3 || len(report.Damaged) > 0 {
			t.Errorf("after the next pull: %+v, %v", report, err)
		}
	})
}

// An outage is a transport that can fail.
type outage struct {
	http.RoundTripper
	began atomic.Bool
}

func (o *outage) RoundTrip(r *http.Request) (*http.Response, error) {
	if o.began.Load() {
		return nil, errors.New("no route to host")
	}
	return o.RoundTripper.RoundTrip(r)
}

func TestPinKeepsItsNameInALongOutage(t *testing.T) {
	t.Parallel()
	o := new(outage)
	inFleet(t, 1, func(_ int, cfg *mirror.Config) {
		o.RoundTripper, cfg.Transport, cfg.Remember = cfg.Transport, o, time.Minute
	}, func(t *testing.T, f *fleet) {
		f.image("app", "pinned", 1, 1000)
		f.image("app", "other", 2, 1000)
		f.image("private/app", "1", 3, 1000)
		f.origin.Model("org/model", map[string][]byte{"config.json": []byte("{}"), "model.gguf": layer(4, 2<<20)})
		f.pull("reg.test/app:pinned", true)
		f.pull("reg.test/app:other", false)
		f.pull("hf://org/model", true)
		f.preheat(mirror.PreheatRequest{Name: "reg.test/private/app:1", Pin: true}, repotest.Alice, "done")
		o.began.Store(true)
		f.wait(5 * time.Minute)
		f.check(f.mirrors[0].Close())
		f.start(0)
		f.pull("reg.test/app:pinned", true)
		f.pull("hf://org/model", false)
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app:other"}, "", "failed")
		for _, authorization := range []string{"", repotest.Alice} { // Access expires all the same.
			f.preheat(mirror.PreheatRequest{Name: "reg.test/private/app:1"}, authorization, "failed")
		}
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app", Unpin: true}, "", "done")
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app:pinned"}, "", "failed")
	})
}
