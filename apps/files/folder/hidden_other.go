//go:build !windows

package folder

import "io/fs"

func hasHiddenAttribute(fs.FileInfo) bool { return false }
