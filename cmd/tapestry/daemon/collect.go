package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/internal/service/formats"
)

// collect hashes the files at paths, recursing into directories but skipping daemon state
// directories. It follows a symbolic link only if it is one of paths. Unreadable files, and paths
// in which everything was skipped, are listed in failed. It returns an error if none of the paths
// is usable.
func collect(ctx context.Context, disk fs.StatFS, paths []string, cache hashCache) (items []content.Item, failed []control.Failure, err error) {
	roots := make([]string, len(paths))
	for i, path := range paths {
		roots[i] = walkRoot(path)
	}
	unusable, files := 0, newProgressFS(ctx, disk, roots)
	fail := func(name string, err error) {
		failed = append(failed, control.Failure{Path: name, Reason: err.Error()})
	}
	for i, path := range paths {
		if err := publishable(path); err != nil {
			unusable++
			fail(path, err)
			continue
		}
		before, skipped := len(items)+len(failed), false
		stopped := filepath.WalkDir(roots[i], func(name string, entry fs.DirEntry, err error) error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			switch {
			case err != nil: // record the failure below; WalkDir continues with the entries it could read
			case entry.IsDir() && isStateDir(name):
				skipped = true
				return fs.SkipDir
			case entry.IsDir():
				return nil
			case !entry.Type().IsRegular() && name != roots[i]:
				skipped = true
				return nil
			default:
				var item content.Item
				if item, err = cache.hash(files, name); err == nil {
					items = append(items, item)
					return nil
				}
				if ctx.Err() != nil {
					return ctx.Err()
				}
			}
			if name == roots[i] {
				name = path
				unusable++
			}
			fail(name, err)
			return nil
		})
		if stopped != nil {
			return nil, nil, fmt.Errorf("reading %s: %w", path, stopped)
		}
		if skipped && len(items)+len(failed) == before {
			unusable++
			fail(path, fmt.Errorf("%s: nothing to publish: symbolic links, special files and state directories in a directory are skipped", path))
		}
	}
	if unusable == len(paths) && len(items) == 0 && unusable > 0 {
		return nil, nil, &control.Error{Code: control.BadRequest, Message: failed[0].Reason}
	}
	return items, failed, nil
}

// walkRoot returns the root for which filepath.WalkDir enters path, even if that is a symbolic link
// to a directory.
func walkRoot(path string) string {
	if info, err := os.Stat(path); err == nil && info.IsDir() && !os.IsPathSeparator(path[len(path)-1]) {
		return path + string(filepath.Separator)
	}
	return path
}

// publishable rejects paths inside a daemon's state directory, even through symbolic links. That
// directory holds the private key, with which anyone could impersonate the node.
func publishable(path string) error {
	if !filepath.IsAbs(path) {
		return fmt.Errorf("%s: not an absolute path", path)
	}
	dir, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	for ; !isStateDir(dir); dir = filepath.Dir(dir) {
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
	return fmt.Errorf("%s: not published, because %s is the state directory of a daemon and contains its private key", path, dir)
}

// isStateDir reports whether dir holds a daemon's key. It parses the file, because unrelated files
// may be named "key" too.
func isStateDir(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, keyFile))
	if err != nil || !info.Mode().IsRegular() || info.Size() > maxKeySize {
		return false
	}
	_, err = ReadKey(dir)
	return err == nil || errors.Is(err, formats.ErrNewer)
}

// maxKeySize is an upper bound on the size of a key file, in bytes.
const maxKeySize = 1 << 16

// osFS is an fs.FS that opens files by absolute path.
type osFS struct{}

var _ fs.StatFS = osFS{} // without Stat, fs.Stat would open the file

// Open implements fs.FS.
func (osFS) Open(name string) (fs.File, error) { return os.Open(name) }

// Stat implements fs.StatFS.
func (osFS) Stat(name string) (fs.FileInfo, error) { return os.Stat(name) }
