// Package disk replaces files atomically and durably: after a power failure, the path holds either
// the old file or the complete new one.
package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// fsync flushes a file or directory to stable storage. Tests replace it.
var fsync = (*os.File).Sync

// Place syncs and closes f, and renames it to path, which must be on the same file system. It also
// syncs the directory; otherwise some file systems lose the rename in a power failure.
func Place(f *os.File, path string) error {
	if err := errors.Join(fsync(f), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir flushes a directory's entries to stable storage. It succeeds without doing so if the file
// system cannot sync directories, or if the directory is writable but not readable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err == nil {
		err = errors.Join(fsync(d), d.Close())
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}
