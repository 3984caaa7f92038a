//go:build !linux

package daemon

import "io/fs"

func inodeOf(fs.FileInfo) inode { return inode{} }
