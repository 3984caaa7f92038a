//go:build !linux

package daemon

// udpBuffer always reports a sufficient size, because the check is implemented only for Linux.
func udpBuffer() (bytes int, err error) { return wantBuffer, nil }

// openFiles returns zeros, meaning unknown. It is implemented only for Linux.
func openFiles() (open, maxOpen int) { return 0, 0 }
