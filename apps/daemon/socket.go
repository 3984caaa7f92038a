package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/unixsocket"
)

// spareInodeFile is an empty file in the state directory of a stopped daemon. It reserves an inode
// for the control socket, through which the next run reports a disk that has none left.
const spareInodeFile = "control.spare"

// A controlSocket serves the control API, and outlives the deletion of its file.
type controlSocket struct {
	path   string
	state  string // the state directory, if the socket has its default place there
	log    *slog.Logger
	server http.Server

	mu       sync.Mutex
	listener net.Listener
	lost     bool // the socket has been deleted at some time
}

// openSocket serves the control API on the control socket.
func (d *Daemon) openSocket() error {
	_ = os.Remove(filepath.Join(d.cfg.State, spareInodeFile)) // After a crash, the stale socket is the spare.
	d.control.path, d.control.log = d.cfg.ControlSocket(), d.log
	if d.cfg.Socket == "" {
		d.control.state = d.cfg.State
	}
	d.control.server.Handler = control.Serve(d.api())
	err := d.writes.writeOrRetry("the control socket", d.control.serve)
	if err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	return nil
}

// keep creates the control socket again if it has been deleted.
func (s *controlSocket) keep() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := os.Lstat(s.path); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if s.listener != nil {
		s.log.Warn("the control socket was deleted, and is created again")
		_ = s.listener.Close() // The open connections stay.
		s.listener = nil
		s.lost = true
	}
	if !s.lost { // openSocket is retrying.
		return nil
	}
	return s.listen()
}

func (s *controlSocket) serve() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener != nil {
		return nil
	}
	return s.listen()
}

// listen requires mu.
func (s *controlSocket) listen() error {
	listener, err := listenAt(s.path, s.state != "")
	if atomicfile.DiskUnwritable(err) {
		return fmt.Errorf("%w; commands cannot reach the daemon, unless --socket names a path on another disk", err)
	}
	if err != nil {
		return err
	}
	s.listener = listener
	go func() {
		if err := s.server.Serve(listener); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			s.log.Error("control socket", "error", err)
		}
	}()
	return nil
}

// close stops the control API. The retries must have been stopped.
func (s *controlSocket) close() error {
	err := s.server.Close()
	if s.listener == nil {
		return err
	}
	_ = s.listener.Close() // The server may not have begun to use it.
	s.listener = nil
	if s.state != "" {
		_ = os.WriteFile(filepath.Join(s.state, spareInodeFile), nil, 0o600) // It is rarely needed.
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
