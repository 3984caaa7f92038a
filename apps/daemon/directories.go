package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// checkCreatable returns an error if dir is no directory, and the daemon could not create it. A
// full or read-only disk is no error.
func checkCreatable(dir string) error {
	existing, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	missing := false
	for ; existing != filepath.Dir(existing); existing = filepath.Dir(existing) {
		if _, err := os.Lstat(existing); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		missing = true
	}
	info, err := os.Stat(existing)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s is a link to a missing directory: create or mount that, or remove the link", existing)
	case err != nil:
		return err
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory: move it away, or choose another path", existing)
	case missing:
		return checkWritable(existing)
	}
	return nil
}

// checkWritable returns an error if the daemon's user may not create files in dir.
func checkWritable(dir string) error {
	if err := accessToWrite(dir); errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%s: %w: give this user write access to it, or choose another path", dir, err)
	}
	return nil
}
