package daemon

import (
	"errors"
	"math"
	"net"
	"os"
	"syscall"
)

// udpBuffer returns the smaller of the send and receive buffer sizes that a UDP socket can get,
// using the same socket options as quic-go.
func udpBuffer() (bytes int, err error) {
	c, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return 0, err
	}
	defer c.Close()
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	bytes = wantBuffer
	controlErr := raw.Control(func(fd uintptr) {
		for _, buffer := range []struct{ size, force int }{{syscall.SO_RCVBUF, syscall.SO_RCVBUFFORCE}, {syscall.SO_SNDBUF, syscall.SO_SNDBUFFORCE}} {
			// Errors are ignored because the size is read back below. The second call succeeds only for
			// privileged processes, which may exceed the system limit.
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, buffer.size, wantBuffer)
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, buffer.force, wantBuffer)
			got, getErr := syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, buffer.size)
			bytes, err = min(bytes, got), errors.Join(err, getErr)
		}
	})
	return bytes, errors.Join(controlErr, err)
}

// openFiles returns the number of open file descriptors and their limit, or zeros if unknown.
func openFiles() (open, maxOpen int) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, 0
	}
	maxOpen = int(min(limit.Cur, math.MaxInt32))
	files, err := os.ReadDir("/proc/self/fd")
	if errors.Is(err, syscall.EMFILE) {
		return maxOpen, maxOpen
	}
	if err != nil {
		return 0, 0
	}
	return len(files), maxOpen
}
