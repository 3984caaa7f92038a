//go:build !linux && !darwin && !freebsd

package space

import "io/fs"

// Allocated returns the bytes that a file occupies.
func Allocated(info fs.FileInfo) int64 { return info.Size() }
