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
// directories. Unreadable files are listed in failed. It returns an error if none of the paths is
// usable.
func collect(ctx context.Context, disk fs.StatFS, paths []string) (items []content.Item, failed []control.Failure, err error) {
	unusable, files := 0, newProgressFS(ctx, disk, paths)
	fail := func(name string, err error) {
		failed = append(failed, control.Failure{Path: name, Reason: err.Error()})
	}
	for _, path := range paths {
		if err := publishable(path); err != nil {
			unusable++
			fail(path, err)
			continue
		}
		stopped := filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			switch {
			case err != nil: // record the failure below; WalkDir continues with the entries it could read
			case entry.IsDir() && isStateDir(name):
				return fs.SkipDir
			case entry.IsDir(), !entry.Type().IsRegular() && name != path:
				return nil
			default:
				var item content.Item
				if item, err = content.Hash(files, name); err == nil {
					items = append(items, content.Restored(disk, item, item.Changed()))
					return nil
				}
				if ctx.Err() != nil {
					return ctx.Err()
				}
			}
			fail(name, err)
			if name == path {
				unusable++
			}
			return nil
		})
		if stopped != nil {
			return nil, nil, fmt.Errorf("reading %s: %w", path, stopped)
		}
	}
	if unusable == len(paths) && len(items) == 0 && unusable > 0 {
		return nil, nil, &control.Error{Code: control.BadRequest, Message: failed[0].Reason}
	}
	return items, failed, nil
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
