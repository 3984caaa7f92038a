// Package chart implements the steps of deploy/charts/mirror that other charts leave to a shell and
// kubectl, which the image does not contain.
//
// It imports nothing from this module. Only cmd/tapestry imports it.
package chart

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"
)

// lockFile is the file in a state directory that a running daemon keeps locked.
const lockFile = "lock"

// pollInterval is how often a lock or a DaemonSet is checked.
const pollInterval = time.Second

// prepareState gives a state directory and its contents to a user, and hides it from others. The
// kubelet creates hostPath volumes as root, and does not apply fsGroup to them.
func prepareState(dir string, uid, gid int) error {
	root, err := os.OpenRoot(dir) // The daemon's user controls the contents, including any links.
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.Chmod(".", 0o700); err != nil {
		return err
	}
	return fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return root.Lchown(name, uid, gid)
	})
}

// RemoveState waits until no daemon uses a state directory, and then deletes it. A directory in
// which no daemon has run is deleted only if it is empty.
func RemoveState(ctx context.Context, dir string) error {
	lock := flock.New(filepath.Join(dir, lockFile), flock.SetFlag(os.O_RDONLY))
	_, err := lock.TryLockContext(ctx, pollInterval)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("keeping %s, in which no daemon has run: %w", dir, err)
		}
		return nil
	}
	if err != nil {
		return fmt.Errorf("waiting for the daemon in %s to exit: %w", dir, err)
	}
	defer lock.Close()
	// The lock file goes last, so that an interrupted removal can be repeated.
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.Name() != lockFile {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(dir)
}
