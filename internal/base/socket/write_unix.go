//go:build unix

package socket

import "syscall"

const supported = true

func write(fd uintptr, p []byte) (int, error) {
	n, err := syscall.Write(int(fd), p)
	if err == syscall.EAGAIN || err == syscall.EINTR {
		return 0, nil
	}
	return max(n, 0), err
}
