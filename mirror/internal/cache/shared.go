package cache

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// ScanInterval is how often the shared directories are listed.
const ScanInterval = 10 * time.Second

// shared tracks the read-only directories of other programs, such as containerd, whose files are
// named by their SHA-256.
type shared struct {
	dirs []string

	mu      sync.Mutex
	has     map[blobs.Digest]sharedFile
	corrupt map[string]blobs.Stamp // by path; these files are ignored until they change
}

// sharedFile is a file in a shared directory, which other users may be able to modify.
type sharedFile struct {
	root string // the configured directory
	name string // relative to root
}

func (f sharedFile) path() string { return filepath.Join(f.root, f.name) }

// open opens f if it is a regular file, and no link on the way to it leads out of f.root.
func (f sharedFile) open() (*blobs.Reader, error) {
	root, err := os.OpenRoot(f.root)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	info, err := root.Lstat(f.name)
	if err != nil {
		return nil, err
	}
	return openSame(f.path(), info)
}

// openSame opens the regular file at path, and fails unless it is the file that want describes.
func openSame(path string, want fs.FileInfo) (*blobs.Reader, error) {
	file, err := blobs.OpenFile(path)
	if err != nil {
		return nil, err
	}
	if info, err := file.File().Stat(); err != nil || !os.SameFile(info, want) {
		file.Close()
		return nil, cmp.Or(err, fs.ErrNotExist)
	}
	return file, nil
}

// scan lists the directories, and returns the changes since the last scan.
func (s *shared) scan() (fresh, gone []blobs.Digest, err error) {
	now := map[blobs.Digest]sharedFile{}
	for _, root := range s.dirs {
		for _, dir := range blobDirs(root) {
			err = errors.Join(err, s.list(root, dir, now))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	fresh, gone = without(now, s.has), without(s.has, now)
	s.has = now
	return fresh, gone, err
}

// list adds the usable files of dir, which is relative to root, to files.
func (s *shared) list(root, dir string, files map[blobs.Digest]sharedFile) error {
	entries, err := os.ReadDir(filepath.Join(root, dir))
	if errors.Is(err, fs.ErrNotExist) { // the other program may be installed later
		return nil
	}
	for _, e := range entries {
		f := sharedFile{root, filepath.Join(dir, e.Name())}
		d, err := blobs.ParseDigest(e.Name())
		if err != nil || s.isCorrupt(f.path()) {
			continue
		}
		if file, err := f.open(); err == nil {
			file.Close()
			files[d] = f
		}
	}
	return err
}

// hubRepositoryDir matches the directory of a repository in the Hugging Face client's cache.
var hubRepositoryDir = regexp.MustCompile(`^(?:models|datasets|spaces|kernels)--`)

// blobDirs returns the directories to list, relative to root: root itself and, if it is a cache of
// the Hugging Face client, its blob directories. The client names large files by their SHA-256, and
// renames them when they are complete.
func blobDirs(root string) []string {
	all := []string{"."}
	entries, _ := os.ReadDir(root) // the caller reads root too, and reports the error
	for _, e := range entries {
		if e.IsDir() && hubRepositoryDir.MatchString(e.Name()) {
			all = append(all, filepath.Join(e.Name(), "blobs"))
		}
	}
	return all
}

// ignore stops serving a corrupt file. The file belongs to another program, so it is not deleted.
func (s *shared) ignore(d blobs.Digest, path string, stamp blobs.Stamp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.has[d].path() != path {
		return
	}
	if s.corrupt == nil {
		s.corrupt = map[string]blobs.Stamp{}
	}
	s.corrupt[path] = stamp
	delete(s.has, d)
}

// isCorrupt reports whether a file has failed verification and has not changed since.
func (s *shared) isCorrupt(path string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	stamp, ok := s.corrupt[path]
	if ok && !stamp.Matches(path) {
		delete(s.corrupt, path)
		return false
	}
	return ok
}

// without returns the keys of a that are not in b.
func without(a, b map[blobs.Digest]sharedFile) (only []blobs.Digest) {
	for d := range a { // unordered: each for itself
		if _, both := b[d]; !both {
			only = append(only, d)
		}
	}
	return only
}

// open opens a file. The error is fs.ErrNotExist if there is none, or it cannot be opened.
func (s *shared) open(d blobs.Digest) (*blobs.Reader, error) {
	s.mu.Lock()
	f, ok := s.has[d]
	s.mu.Unlock()
	if !ok {
		return nil, fs.ErrNotExist
	}
	file, err := f.open()
	if err != nil { // the next listing drops it
		return nil, fs.ErrNotExist
	}
	return file, nil
}

// share announces and withdraws shared files as they come and go.
func (c *Cache) share() {
	if len(c.local.shared.dirs) == 0 || !c.announcer.awaitJoin() {
		return
	}
	scanned := job.NewSignal()
	defer close(scanned)
	c.group.Go(func() { c.duplicates.run(scanned) })
	for {
		fresh, gone, err := c.local.shared.scan()
		scanned.Notify()
		for _, d := range gone {
			c.store.EvictFirst(d, false)
		}
		err = errors.Join(err, c.announcer.announceChanges(fresh, gone))
		if err != nil && c.group.Context().Err() == nil {
			logger.Warnw("cannot announce all shared files", "error", err)
		}
		if !job.Sleep(c.group.Context(), ScanInterval) {
			return
		}
	}
}

func (s *shared) contains(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.has[d]
	return ok
}

// owns reports whether file is the shared copy of d.
func (s *shared) owns(d Digest, file *blobs.Reader) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.has[d]
	return ok && file.Whole() && f.path() == file.File().Name()
}

func (s *shared) inHubCache(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return hubRepositoryDir.MatchString(s.has[d].name)
}
