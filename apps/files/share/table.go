package share

import (
	"bytes"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// A sharedFile identifies an item of the file index.
type sharedFile struct {
	guid tapestry.GUID
	path string
}

// A sharedFolder is a share in memory. Only its atomic fields change once it is in the table.
type sharedFolder struct {
	shareRecord
	manifest string       // the path of the stored manifest
	files    []sharedFile // those that it lists, by path
	lost     bool         // the stored manifest was missing or damaged at the start
	cursor   atomic.Int64 // the index in files at which the next probe begins
	unlisted atomic.Pointer[unlistedCount]
}

// newShare returns the share with the given record and manifest, which may be nil.
func (s *Service) newShare(r shareRecord, manifest []byte) *sharedFolder {
	sh := &sharedFolder{shareRecord: r, manifest: s.store.manifestPath(r.Dir)}
	sh.files = make([]sharedFile, 0, bytes.Count(manifest, []byte("\n")))
	for e := range folder.Files(manifest) {
		f := sharedFile{tapestry.GUID(e.SHA256[:]), folder.PathIn(r.Dir, e.Path)}
		if item, ok := s.index.Lookup(f.guid, f.path); ok {
			f.path = item.Name // one copy of the string
		}
		sh.files = append(sh.files, f)
	}
	slices.SortFunc(sh.files, compareFiles)
	return sh
}

func compareFiles(a, b sharedFile) int { return strings.Compare(a.path, b.path) }

func (sh *sharedFolder) lists(f sharedFile) bool {
	i, ok := slices.BinarySearchFunc(sh.files, f, compareFiles)
	return ok && sh.files[i] == f
}

// indexedIn returns the files of the index that are in dir. It omits the stored manifests, since
// the state directory may be there too.
func (s *Service) indexedIn(dir string) listing {
	manifest := s.store.manifestPath(dir)
	manifests := filepath.Dir(manifest)
	// Usually these are just the files of the directory's share, which are sorted already.
	if sh := s.shares.at(manifest); sh != nil && s.index.Count(dir) == len(sh.files) {
		if items, ok := s.lookupAll(sh.files); ok {
			return items
		}
	}
	return slices.DeleteFunc(s.index.At(dir), func(i content.Item) bool { return localpath.Within(i.Name, manifests) })
}

// lookupAll returns the items of files, if the index has them all.
func (s *Service) lookupAll(files []sharedFile) (items listing, ok bool) {
	items = make(listing, len(files))
	for i, f := range files {
		if items[i], ok = s.index.Lookup(f.guid, f.path); !ok {
			return nil, false
		}
	}
	return items, true
}

// A shareTable holds the shares. It is safe for concurrent use.
type shareTable struct {
	// changing serializes the requests that change shares. It is taken before the files lock.
	changing job.Mutex
	// replacing is the record that a request is publishing at the moment, or nil.
	replacing atomic.Pointer[shareRecord]
	// unpublished holds the files that the last failed request has hashed, for the next attempt.
	unpublished atomic.Pointer[listing]

	mu         sync.Mutex
	byManifest map[string]*sharedFolder
	byDir      map[string]*sharedFolder
}

func newShareTable() *shareTable {
	return &shareTable{changing: job.NewMutex(), byManifest: map[string]*sharedFolder{}, byDir: map[string]*sharedFolder{}}
}

// at returns the share whose manifest is stored at path, or nil.
func (t *shareTable) at(path string) *sharedFolder {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byManifest[path]
}

// all returns the shares, the latest first.
func (t *shareTable) all() []*sharedFolder {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.SortedFunc(maps.Values(t.byManifest), func(a, b *sharedFolder) int { return b.Shared.Compare(a.Shared) })
}

// put adds a share, in place of any other of its directory.
func (t *shareTable) put(sh *sharedFolder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byDir[sh.Dir] = sh
	t.byManifest[sh.manifest] = sh
}

func (t *shareTable) remove(sh *sharedFolder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byDir, sh.Dir)
	delete(t.byManifest, sh.manifest)
}

// count returns the number of shares that list f, apart from those in the directories of except.
func (t *shareTable) count(f sharedFile, except ...*sharedFolder) (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for child, dir := f.path, filepath.Dir(f.path); dir != child; child, dir = dir, filepath.Dir(dir) {
		sh := t.byDir[dir]
		if sh != nil && sh.lists(f) && !slices.ContainsFunc(except, func(other *sharedFolder) bool { return other.Dir == dir }) {
			n++
		}
	}
	return n
}

// versionOf returns the version g of the share that has the best hints for it, if any has some.
func (t *shareTable) versionOf(g tapestry.GUID) (best version) {
	for _, sh := range t.all() {
		for _, v := range []version{sh.Current, sh.Other} {
			switch {
			case v.GUID != g:
			case v.Origin == originScan:
				return v
			case best.Hints.Modes == nil:
				best = v
			}
		}
	}
	return best
}

func (s *Service) hintsOf(g tapestry.GUID) control.Hints { return s.shares.versionOf(g).Hints }
