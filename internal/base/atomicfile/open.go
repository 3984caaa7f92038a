package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// OpenFile is like [os.OpenFile], but the file may be renamed or deleted while it is open. On
// Windows, only an [os.Root] opens files in that way, so path must not be a link out of its
// directory.
func OpenFile(path string, flag int, perm fs.FileMode) (f *os.File, err error) {
	if runtime.GOOS != "windows" {
		return os.OpenFile(path, flag, perm)
	}
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err == nil {
		defer dir.Close()
		f, err = dir.OpenFile(filepath.Base(path), flag, perm)
	}
	if partial, ok := errors.AsType[*fs.PathError](err); ok {
		partial.Op, partial.Path = "open", path
	}
	return f, err
}

// ReadFile is like [os.ReadFile], but opens the file with [OpenFile].
func ReadFile(path string) ([]byte, error) {
	f, err := OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}
