//go:build !windows

package atomicfile

import "os"

// Rename is like [os.Rename], but on Windows too it replaces a file that [OpenFile] has opened.
func Rename(from, to string) error { return os.Rename(from, to) }
