package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"syscall"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// openSocket serves the control API on the control socket.
func (d *Daemon) openSocket() error {
	listener, err := listenAt(d.cfg.ControlSocket())
	if err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	d.server.Handler = control.Serve(d.api())
	go func() {
		if err := d.server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			d.log.Error("control socket", "error", err)
		}
	}()
	return nil
}

// listenAt opens a Unix socket that only the current user can connect to.
func listenAt(path string) (net.Listener, error) {
	if err := removeStaleSocket(path); err != nil {
		return nil, err
	}
	listener, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EINVAL) {
		return nil, fmt.Errorf("%s: a path of %d bytes is too long for a socket: choose a shorter one with --socket", path, len(path))
	}
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

// removeStaleSocket removes the socket left by a crashed daemon. It refuses to remove anything
// else, because --socket may point to any file.
func removeStaleSocket(path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode().Type() != fs.ModeSocket:
		return fmt.Errorf("%s exists and is not a socket: move it away, or choose another path with --socket", path)
	}
	c, err := net.Dial("unix", path)
	switch {
	case err == nil:
		return errors.Join(fmt.Errorf("%s is in use by a running daemon: stop it, or choose another path with --socket", path), c.Close())
	case errors.Is(err, syscall.ECONNREFUSED):
		return os.Remove(path)
	}
	return err
}
