//go:build !unix

package filestat

import "io/fs"

// Exact is whether the system reports change times.
const Exact = false

// VersionOf returns the version of the file that info describes.
func VersionOf(info fs.FileInfo) Version {
	number := fileNumber(info)
	if number == 0 {
		return Version{}
	}
	return Version{Number: number, Changed: info.ModTime().UnixNano()}
}
