//go:build !linux

package content

import "io/fs"

// InodeOf returns the inode of a file, or zero if the system does not report it.
func InodeOf(fs.FileInfo) Inode { return Inode{} }
