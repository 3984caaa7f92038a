//go:build !unix

package blobs

import "os"

// readFlags opens a file for reading.
const readFlags = os.O_RDONLY
