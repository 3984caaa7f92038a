// Package space checks that a download fits on a disk, and keeps sparse files sparse.
package space

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/tapestry-dolr/tapestry/internal/base/statfs"
)

// An Error reports that a file system lacks space. It matches syscall.ENOSPC.
type Error struct {
	Dir             string
	Need, Available int64 // in bytes
}

// Error states both sizes.
func (e *Error) Error() string {
	const mib = 1 << 20
	return fmt.Sprintf("not enough disk space in %s: the download needs %d MiB, but %d MiB are available",
		e.Dir, (e.Need-1)/mib+1, e.Available/mib)
}

// Unwrap returns syscall.ENOSPC.
func (e *Error) Unwrap() error { return syscall.ENOSPC }

// available returns the free bytes in dir. A file system that does not report them has no limit.
func available(dir string) int64 {
	if free, _, ok := statfs.Space(dir); ok {
		return free
	}
	return statfs.Max
}

// Full reports whether the disk of dir has too little space left even for small files.
func Full(dir string) bool { return available(dir) < 64<<10 }

// Require returns an [*Error] unless size more bytes fit into dir.
func Require(dir string, size int64) error {
	if free := available(dir); size > free {
		return &Error{dir, size, free}
	}
	return nil
}

// checkInterval is the number of bytes between two checks of a Guard.
const checkInterval = 16 << 20

// A Guard watches the space for one file while it is written.
//
// A verified size may use all of the disk. Any other size must leave a reserve for other programs:
// a tenth of what was free at first, but at least 1 GiB, or half if less than 2 GiB were free.
type Guard struct {
	file      *os.File
	dir       string
	available func(dir string) int64
	reserve   int64
	unchecked int64 // bytes that may be written before the next check
}

// NewGuard returns a guard for f.
func NewGuard(f *os.File) *Guard { return newGuard(f, available) }

func newGuard(f *os.File, available func(string) int64) *Guard {
	dir := filepath.Dir(f.Name())
	free := available(dir)
	return &Guard{file: f, dir: dir, available: available, reserve: max(free/10, min(free/2, 1<<30))}
}

// A Write is the next part of a file.
type Write struct {
	Data       []byte
	Done, Size int64 // the bytes that the file has with Data, and when it is complete
	Verified   bool  // a hash has confirmed Size
}

// Admit is called before each write. It returns an [*Error] if the rest of the file does not fit.
// A file that has been mostly holes so far continues down to the reserve.
func (g *Guard) Admit(w Write) error {
	if g.unchecked -= int64(len(w.Data)); g.unchecked >= 0 {
		return nil
	}
	g.unchecked = checkInterval
	// The first is too large without sparse files, and the second with compression.
	need := min(w.Size-w.Done+int64(len(w.Data)), w.Size-g.allocated())
	free := g.available(g.dir)
	if w.Verified && need > free && g.looksSparse(w) && free > g.reserve+checkInterval {
		return nil
	}
	if !w.Verified {
		free = max(free-g.reserve, 0)
	}
	if need > free {
		return &Error{g.dir, need, free}
	}
	return nil
}

// looksSparse reports whether less than half of the bytes up to and including w take space.
func (g *Guard) looksSparse(w Write) bool {
	used := g.allocated()
	for block := range slices.Chunk(w.Data, blockSize) {
		if !isZero(block) {
			used += int64(len(block))
		}
	}
	return used < w.Done/2
}

func (g *Guard) allocated() int64 {
	info, err := g.file.Stat()
	if err != nil {
		return 0
	}
	return Allocated(info)
}
