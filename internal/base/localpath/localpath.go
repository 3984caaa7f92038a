// Package localpath handles the paths of this host's files, whose rules differ on Windows: it has
// two separators, drives, paths that are neither absolute nor relative, and ignores letter case.
package localpath

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
)

const (
	isWindows = runtime.GOOS == "windows"
	separator = string(filepath.Separator)
)

// IsRelative reports whether path may be appended to a directory. On Windows, `\dir` and `D:dir`
// are neither relative nor absolute.
func IsRelative(path string) bool {
	return filepath.VolumeName(path) == "" && (path == "" || !os.IsPathSeparator(path[0]))
}

// Join appends a relative path to dir. On Unix it does not clean the result, because ".." after a
// link means the parent of the link's target.
func Join(dir, path string) string {
	if isWindows {
		return filepath.Join(dir, path)
	}
	return dir + separator + path
}

// Canonical is like [filepath.Abs]. On Windows, it also gives the names the letter case that they
// have on disk, up to the first that is a link or is missing.
func Canonical(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil || !isWindows {
		return path, err
	}
	for dir := path; ; dir = filepath.Dir(dir) {
		if onDisk, err := filepath.EvalSymlinks(dir); err == nil && Equal(onDisk, dir) {
			return onDisk + path[len(dir):], nil
		}
		if dir == filepath.Dir(dir) {
			return path, nil
		}
	}
}

// Equal reports whether two clean paths are the same.
func Equal(a, b string) bool { return a == b || (isWindows && strings.EqualFold(a, b)) }

// Key returns a map key for a path, which is the same for all that are Equal once they are clean.
func Key(path string) string {
	if isWindows {
		path = strings.ToLower(path)
	}
	return filepath.Clean(path)
}

// Within reports whether path is dir or is below it. Both must be clean.
func Within(path, dir string) bool {
	dir = strings.TrimSuffix(dir, separator)
	n := len(dir)
	return len(path) >= n && Equal(path[:n], dir) && (len(path) == n || path[n] == filepath.Separator)
}

// Open is like [os.Open], but on Windows too, others may rename or delete the open file.
func Open(path string) (*os.File, error) {
	f, err := atomicfile.OpenFile(path, os.O_RDONLY, 0)
	if err != nil && isWindows { // It may be a link, or in a directory that cannot be listed.
		return os.Open(path)
	}
	return f, err
}
