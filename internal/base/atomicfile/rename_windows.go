package atomicfile

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

// sleep waits in real time, even in a synctest bubble. Tests replace it.
var sleep = windows.SleepEx

// Rename is like [os.Rename], but also replaces a file that [OpenFile] has opened. It waits for up
// to a second until other readers, such as virus scanners, have closed both files.
func Rename(from, to string) error {
	err := os.Rename(from, to)
	for millis := uint32(1); millis < 1000 && isInUse(err); millis *= 2 {
		if renameInRoot(from, to) == nil {
			return nil
		}
		sleep(millis, false)
		err = os.Rename(from, to)
	}
	return err
}

func isInUse(err error) bool {
	return errors.Is(err, windows.ERROR_ACCESS_DENIED) || errors.Is(err, windows.ERROR_SHARING_VIOLATION)
}

// renameInRoot renames with the semantics of POSIX, which only an [os.Root] requests. Both files
// must be in one directory, or in two that have the same parent.
func renameInRoot(from, to string) error {
	parent := filepath.Dir(to)
	if parent != filepath.Dir(from) {
		parent = filepath.Dir(parent)
	}
	root, err := os.OpenRoot(parent)
	if err != nil {
		return err
	}
	defer root.Close()
	from, _ = filepath.Rel(parent, from) // The root rejects an empty name.
	to, _ = filepath.Rel(parent, to)
	return root.Rename(from, to)
}
