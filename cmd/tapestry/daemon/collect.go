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

// collect hashes the files at paths, and every regular file in the folders there. It skips the
// state directories of daemons. Files that cannot be read are listed in failed. It is an error if
// none of the paths can be used.
func collect(ctx context.Context, disk fs.StatFS, paths []string) (items []content.Item, failed []control.Failure, err error) {
	unusable, files := 0, newReading(ctx, disk, paths)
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
			case err != nil: // a folder that can be read only in part: WalkDir goes on with that part
			case entry.IsDir() && isState(name):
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
			if fail(name, err); name == path {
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

// publishable refuses a path in the state directory of a daemon, even if it is reached through
// links. Anybody who gets the key there can pose as that node.
func publishable(path string) error {
	if !filepath.IsAbs(path) {
		return fmt.Errorf("%s: not an absolute path", path)
	}
	dir, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	for ; !isState(dir); dir = filepath.Dir(dir) {
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
	return fmt.Errorf("%s: not published, because %s is the state directory of a daemon and has its secret key; publish files elsewhere", path, dir)
}

// isState reports whether dir has the key of a daemon. Other files may also be called key.
func isState(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, keyFile))
	if err != nil || !info.Mode().IsRegular() || info.Size() > maxKey {
		return false
	}
	_, err = ReadKey(dir)
	return err == nil || errors.Is(err, formats.ErrNewer)
}

// maxKey is larger than any key, in bytes.
const maxKey = 1 << 16

// wholeDisk opens files by their absolute paths.
type wholeDisk struct{}

var _ fs.StatFS = wholeDisk{} // without Stat, fs.Stat would open the file

// Open opens name.
func (wholeDisk) Open(name string) (fs.File, error) { return os.Open(name) }

// Stat describes a file without opening it.
func (wholeDisk) Stat(name string) (fs.FileInfo, error) { return os.Stat(name) }
