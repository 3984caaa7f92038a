// Package atomicfile replaces files atomically and durably: after a power failure, the path holds
// either the old file or the complete new one.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// fsync flushes a file or directory to stable storage. Tests replace it.
var fsync = (*os.File).Sync

// Write replaces path with a file of mode 0600 that holds data. Concurrent calls are safe. A crash
// may leave a temporary file, whose name is path followed by a dot and a random string.
func Write(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	return fill(f, path, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// Rewrite replaces path with a file of mode 0600 that write fills. The temporary file is always
// path+".new", so crashes leave at most one, but the caller must serialize the calls for a path.
func Rewrite(path string, write func(*os.File) error) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return fill(f, path, write)
}

// RewriteUnsynced is like Rewrite, but a power failure may leave the old file, or a part of the
// new one.
func RewriteUnsynced(path string, write func(*os.File) error) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err = errors.Join(write(f), f.Close()); err == nil {
		err = Rename(f.Name(), path)
	}
	if err != nil {
		os.Remove(f.Name())
	}
	return err
}

// fill writes the temporary file f and places it. It removes f if either fails.
func fill(f *os.File, path string, write func(*os.File) error) error {
	err := write(f)
	if err == nil {
		err = Place(f, path)
	}
	if err != nil {
		f.Close()
		os.Remove(f.Name())
	}
	return err
}

// Place syncs and closes f, and renames it to path, which must be on the same file system. It also
// syncs the directory; otherwise some file systems lose the rename in a power failure.
func Place(f *os.File, path string) error {
	if err := errors.Join(fsync(f), f.Close()); err != nil {
		return err
	}
	if err := Rename(f.Name(), path); err != nil {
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
