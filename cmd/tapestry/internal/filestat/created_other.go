//go:build !unix && !windows

package filestat

import "io/fs"

func creationTime(fs.FileInfo) uint64 { return 0 }
