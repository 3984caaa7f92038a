package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/unixsocket"
	"github.com/tapestry-dolr/tapestry/internal/atomicfile"
)

// spareInodeFile is an empty file in the state directory of a stopped daemon. It reserves an inode
// for the control socket, through which the next run reports a disk that has none left.
const spareInodeFile = "control.spare"

// openSocket serves the control API on the control socket.
func (d *Daemon) openSocket() error {
	_ = os.Remove(filepath.Join(d.cfg.State, spareInodeFile)) // After a crash, the stale socket is the spare.
	d.server.Handler = control.Serve(d.api())
	err := d.writeOrRetry("the control socket", d.serveSocket)
	if err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	return nil
}

// keepSocket creates the control socket again if it has been deleted.
func (d *Daemon) keepSocket() error {
	d.socketMu.Lock()
	defer d.socketMu.Unlock()
	if _, err := os.Lstat(d.cfg.ControlSocket()); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if d.socket != nil {
		d.log.Warn("the control socket was deleted, and is created again")
		_ = d.socket.Close() // The open connections stay.
		d.socket = nil
		d.socketLost = true
	}
	if !d.socketLost { // openSocket is retrying.
		return nil
	}
	return d.listen()
}

func (d *Daemon) serveSocket() error {
	d.socketMu.Lock()
	defer d.socketMu.Unlock()
	if d.socket != nil {
		return nil
	}
	return d.listen()
}

// listen requires socketMu.
func (d *Daemon) listen() error {
	listener, err := listenAt(d.cfg.ControlSocket(), d.cfg.Socket == "")
	if atomicfile.DiskUnwritable(err) {
		return fmt.Errorf("%w; commands cannot reach the daemon, unless --socket names a path on another disk", err)
	}
	if err != nil {
		return err
	}
	d.socket = listener
	go func() {
		if err := d.server.Serve(listener); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			d.log.Error("control socket", "error", err)
		}
	}()
	return nil
}

// closeSocket stops the control API. The retries must have been stopped.
func (d *Daemon) closeSocket() error {
	err := d.server.Close()
	if d.socket == nil {
		return err
	}
	_ = d.socket.Close() // The server may not have begun to use it.
	d.socket = nil
	if d.cfg.Socket == "" {
		_ = os.WriteFile(filepath.Join(d.cfg.State, spareInodeFile), nil, 0o600) // It is rarely needed.
	}
	return err
}

// listenAt opens a Unix socket that only the current user can connect to. locked means that the
// lock of the state directory covers the path.
func listenAt(path string, locked bool) (net.Listener, error) {
	stale, err := isStaleSocket(path, locked)
	if stale {
		err = os.Remove(path)
	}
	if err != nil {
		return nil, err
	}
	listener, err := unixsocket.Listen(path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

// isStaleSocket reports whether path is the socket left by a crashed daemon or, if it is locked,
// the empty file that some backup tools make of one. Anything else there is an error.
func isStaleSocket(path string, locked bool) (bool, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case locked && info.Mode().IsRegular() && info.Size() == 0:
		return true, nil
	case info.Mode().Type() != fs.ModeSocket:
		return false, fmt.Errorf("%s exists and is not a socket: move it away, or choose another path with --socket", path)
	}
	c, err := unixsocket.Dial(context.Background(), path)
	switch {
	case err == nil:
		return false, errors.Join(fmt.Errorf("%s is in use by a running daemon: stop it, or choose another path with --socket", path), c.Close())
	case locked, unixsocket.NoListener(err):
		return true, nil
	}
	return false, err
}
