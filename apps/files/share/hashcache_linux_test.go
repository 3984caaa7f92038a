package share

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// renew gives a file a new inode, and returns that.
func (f *fileFixture) renew(name, data string) content.Inode {
	f.write("next", data, longAgo)
	f.must(os.Rename(filepath.Join(f.dir, "next"), filepath.Join(f.dir, name)))
	info, err := os.Stat(filepath.Join(f.dir, name))
	f.must(err)
	return content.InodeOf(info)
}

// shareFile shares a folder with the file a, and returns the request that shares it as a copy.
func (f *fileFixture) shareFile(data string) control.ShareRequest {
	f.write("a", data, longAgo)
	_, err := f.s.Share(f.Context(), control.ShareRequest{Dir: f.dir})
	f.must(err)
	manifest, err := os.ReadFile(f.s.store.manifestPath(f.dir))
	f.must(err)
	return control.ShareRequest{Dir: f.dir, Manifest: manifest}
}

func TestCopyRecordsNewInode(t *testing.T) {
	for _, c := range []struct {
		size             int
		served, recorded bool
	}{{1, true, true}, {transfer.ChunkSize, false, false}, {transfer.ChunkSize + 1, false, true}} {
		f := newFileFixture(t)
		data := strings.Repeat("a", c.size)
		q := f.shareFile(data)
		inode := f.renew("a", data)
		if c.served {
			r, err := f.s.index.Open(t.Context(), guidOf(data))
			f.must(err)
			f.must(r.Close())
		}
		_, err := f.s.Share(t.Context(), q)
		f.must(err)
		f.restart()
		if got := f.s.indexedIn(f.dir)[0].Inode(); (got == inode) != c.recorded {
			t.Errorf("%+v: the record has %v, and the file %v", c, got, inode)
		}
	}
}

func TestCopyOfAnotherUserIsExamined(t *testing.T) {
	f := newFileFixture(t)
	q := f.shareFile("a")
	cache := hashCache{f.s.indexedIn(f.dir)}
	kept := func(own bool) bool {
		d := &draft{record: shareRecord{Dir: f.dir}}
		f.must(f.s.listManifest(t.Context(), d, q, cache, own))
		return !needsHash(d.Entries[0])
	}
	if !kept(false) {
		t.Error("an unchanged file is hashed again")
	}
	f.must(os.Remove(filepath.Join(f.dir, "a"))) // Even root cannot read it now.
	if own, foreign := kept(true), kept(false); !own || foreign {
		t.Errorf("kept in the daemon's directory: %v, in another user's: %v", own, foreign)
	}
}

// A lazyFS looks up inodes by path when they are used, as on Windows.
type lazyFS struct {
	opened func()
}

func (l lazyFS) Open(name string) (fs.File, error) {
	defer l.opened()
	return os.Open(name)
}

func (lazyFS) Stat(name string) (fs.FileInfo, error) {
	info, err := os.Stat(name)
	return lazyInfo{info, name}, err
}

type lazyInfo struct {
	fs.FileInfo
	path string
}

func (l lazyInfo) Sys() any {
	info, _ := os.Stat(l.path)
	return info.Sys()
}

func TestInodeIsTakenBeforeHashing(t *testing.T) {
	f := newFileFixture(t)
	want := f.renew("a", "old")
	disk := lazyFS{opened: func() { f.renew("a", "new") }}
	item, err := hashCache{}.hash(newProgressFS(t.Context(), disk), filepath.Join(f.dir, "a"))
	f.must(err)
	if got := item.Inode(); got != want {
		t.Errorf("got inode %v, want %v", got, want)
	}
}
