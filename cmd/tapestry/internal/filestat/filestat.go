// Package filestat identifies the versions of a file without reading it, as well as the system allows.
package filestat

// A Version tells apart the files that a path has held, and their changes. It is zero if unknown.
//
// If [Exact] is false, the creation and modification times stand in for its fields. Different files
// can then have equal versions, and a write that restores the modification time goes unnoticed.
type Version struct {
	Number  uint64 // of the inode
	Changed int64  // ctime, in Unix nanoseconds
}
