package cache

import (
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func TestStatesOfReplacedFileReusesVerification(t *testing.T) {
	ostest.SkipInWine(t, "the replacement of an open file")
	data, dir := make([]byte, blobs.PartSize+1), t.TempDir()
	d := blobs.Digest(sha256.Sum256(data))
	store, err := blobs.Open(t.TempDir(), 1<<30, nil)
	if err != nil {
		t.Fatal(err)
	}
	local := &inventory{store: store, shared: shared{dirs: []string{dir}}}
	group := job.NewGroup()
	defer group.Stop()
	f := newVerifier(local, group, func([]Digest) {})
	var versions [2]*blobs.Reader
	for i := range versions {
		temp, path := filepath.Join(dir, "temp"), filepath.Join(dir, d.String())
		if err := errors.Join(os.WriteFile(temp, data, 0o600), atomicfile.Rename(temp, path)); err != nil {
			t.Fatal(err)
		}
		if _, _, err := local.shared.scan(); err != nil {
			t.Fatal(err)
		}
		if versions[i], err = local.find(t.Context(), d); err != nil {
			t.Fatal(err)
		}
		defer versions[i].Close()
	}
	v := f.verifyIf(d, versions[1], (*verification).due)
	<-v.done
	for i, file := range versions {
		if states, _, err := f.statesOf(t.Context(), d, file); err != nil || states != v.states {
			t.Errorf("version %d: file was hashed again (error %v)", i, err)
		}
	}
}
