package content

import (
	"io/fs"

	"github.com/tapestry-dolr/tapestry/apps/files/filestat"
)

// InodeOf returns the inode of a file, or zero if it is unknown. On Windows, the file index and
// the modification time stand in for it.
func InodeOf(info fs.FileInfo) Inode { return Inode(filestat.VersionOf(info)) }
