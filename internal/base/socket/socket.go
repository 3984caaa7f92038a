// Package socket offers what package net does not: writes that do not block, a portable test for
// the errors of sockets, and a splice of two connections that passes failures on.
package socket

import (
	"net"
	"syscall"
)

// A Writer writes to a socket without blocking. It is not safe for concurrent use, and must not be
// used during a Write of the socket, for which it would wait.
type Writer struct {
	raw     syscall.RawConn
	attempt func(fd uintptr) bool // allocated once
	data    []byte
	written int
	err     error
}

// NewWriter returns a Writer for c, or nil if c is no socket or the system is not supported.
func NewWriter(c net.Conn) *Writer {
	socket, ok := c.(syscall.Conn)
	if !ok || !supported {
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil
	}
	w := &Writer{raw: raw}
	w.attempt = func(fd uintptr) bool {
		w.written, w.err = write(fd, w.data)
		return true
	}
	return w
}

// TryWrite writes as much of p as fits in the socket's buffer. A nil Writer writes nothing.
func (w *Writer) TryWrite(p []byte) (int, error) {
	if w == nil {
		return 0, nil
	}
	w.data = p
	err := w.raw.Write(w.attempt)
	w.data = nil
	if err != nil {
		return 0, err
	}
	return w.written, w.err
}
