//go:build !linux

package daemon

import (
	"io/fs"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
)

func inodeOf(fs.FileInfo) content.Inode { return content.Inode{} }
