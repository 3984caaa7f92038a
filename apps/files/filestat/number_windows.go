package filestat

import (
	"io/fs"
	"os"
	"reflect"
)

// fileNumber returns the file index, or 0. Package os loads it for SameFile, but hides it.
// The creation time is no substitute: a file inherits it from the one that it replaces.
func fileNumber(info fs.FileInfo) uint64 {
	if !os.SameFile(info, info) {
		return 0
	}
	stat := reflect.Indirect(reflect.ValueOf(info))
	high, low := stat.FieldByName("idxhi"), stat.FieldByName("idxlo")
	if !high.CanUint() || !low.CanUint() {
		return 0
	}
	return high.Uint()<<32 | low.Uint()
}

// Device returns 0. The drive or link of a missing disk cannot be taken for an ordinary directory.
func Device(string) uint64 { return 0 }
