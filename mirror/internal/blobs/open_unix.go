//go:build unix

package blobs

import (
	"os"
	"syscall"
)

// readFlags opens a file for reading without following a link or waiting for a FIFO's writer.
const readFlags = os.O_RDONLY | syscall.O_NOFOLLOW | syscall.O_NONBLOCK
