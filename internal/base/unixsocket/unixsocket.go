// Package unixsocket opens Unix sockets in directories of any depth.
//
// A socket address holds a path of about 100 bytes. A path that fits is used as it is. A longer one
// is reached through a link to its directory, which exists only during the call, in a new private
// directory. The socket itself stays at its path, so the two sides need not agree on a user, a
// temporary directory or a spelling of the path, and no cleaner of temporary files can delete it.
package unixsocket

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"sync"
	"syscall"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

// Listen creates a socket at path. Closing the listener removes it.
func Listen(path string) (net.Listener, error) {
	addr, err := newAddress(path)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "unix", Err: err}
	}
	defer addr.release()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: addr.name})
	if err != nil {
		return nil, withPath(err, path)
	}
	l.SetUnlinkOnClose(false)
	return &listener{Listener: l, path: path}, nil
}

// A listener removes its socket by its path, because the address may be gone.
type listener struct {
	net.Listener
	path   string
	unlink sync.Once // A second Close must not remove the socket of a successor.
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.unlink.Do(func() { os.Remove(l.path) })
	return l.Listener.Close()
}

// Dial connects to the socket at path. Its errors are of type *net.OpError.
func Dial(ctx context.Context, path string) (net.Conn, error) {
	addr, err := newAddress(path)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "unix", Err: err}
	}
	defer addr.release()
	c, err := new(net.Dialer).DialContext(ctx, "unix", addr.name)
	return c, withPath(err, path)
}

// NoListener reports whether an error of Dial means that the socket is missing or stale.
func NoListener(err error) bool {
	const wsaNetDown = syscall.Errno(10050) // On Windows, the socket's directory is missing.
	return errors.Is(err, fs.ErrNotExist) || socket.IsError(err, syscall.ECONNREFUSED) || errors.Is(err, wsaNetDown)
}

// withPath makes an error of package net name the socket's path rather than its address.
func withPath(err error, path string) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		op.Addr = &net.UnixAddr{Net: "unix", Name: path}
	}
	return err
}
