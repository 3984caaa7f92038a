//go:build !linux

package share

import (
	"io/fs"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
)

func inodeOf(fs.FileInfo) content.Inode { return content.Inode{} }
