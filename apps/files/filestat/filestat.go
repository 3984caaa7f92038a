// Package filestat identifies the versions of a file without reading it.
package filestat

// A Version tells apart the files that a path has held, and their changes. It is zero if unknown.
//
// If [Exact] is false, the modification time stands in for the change time, so a write in place
// that restores it goes unnoticed.
type Version struct {
	Number  uint64 // of the inode
	Changed int64  // ctime, in Unix nanoseconds
}
