// Package disk replaces files atomically and durably: after a power failure, the path holds either
// the old file or the complete new one.
package disk

import (
	"os"

	"github.com/tapestry-dolr/tapestry/internal/atomicfile"
)

// Place syncs and closes f, and renames it to path, which must be on the same file system. It also
// syncs the directory; otherwise some file systems lose the rename in a power failure.
func Place(f *os.File, path string) error { return atomicfile.Place(f, path) }

// SyncDir flushes a directory's entries to stable storage. It succeeds without doing so if the file
// system cannot sync directories, or if the directory is writable but not readable.
func SyncDir(dir string) error { return atomicfile.SyncDir(dir) }
