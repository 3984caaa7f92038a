package download

import "os"

// isOwnFile reports whether f is a regular file of this user, and has no other name than the one
// by which it was opened.
func isOwnFile(f *os.File) bool {
	opened, err := f.Stat()
	if err != nil || !opened.Mode().IsRegular() {
		return false
	}
	named, err := os.Lstat(f.Name()) // The former holder of a lock may have renamed it.
	return err == nil && os.SameFile(opened, named) && ownsOnlyLink(f)
}
