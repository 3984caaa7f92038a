//go:build !unix

package filestat

import "io/fs"

// Exact is whether the system reports inode numbers and change times.
const Exact = false

// VersionOf returns the version of the file that info describes.
func VersionOf(info fs.FileInfo) Version {
	return Version{Number: creationTime(info), Changed: info.ModTime().UnixNano()}
}
