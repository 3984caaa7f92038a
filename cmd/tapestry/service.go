package main

import (
	"context"
	"path/filepath"
	"runtime"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/internal/base/unixsocket"
)

// serviceState is the state directory of the systemd service that the OS packages install.
const serviceState = "/var/lib/tapestry"

// selectSocket returns the control socket to connect to. If neither a socket nor a state directory
// is configured and no daemon runs in the default directory, it falls back to the system service's
// socket, if a daemon runs there.
func selectSocket(cfg config.Config, defaultState, service string) string {
	own := cfg.ControlSocket()
	hasService := runtime.GOOS != "windows" // There, any user could create its directory.
	if !hasService || cfg.Socket != "" || cfg.State != defaultState || !noDaemonAt(own) {
		return own
	}
	if socket := filepath.Join(service, filepath.Base(own)); !noDaemonAt(socket) {
		return socket
	}
	return own
}

// noDaemonAt reports whether the socket is missing, or stale because its daemon was killed. It
// returns false if the user has no permission to find out.
func noDaemonAt(socket string) bool {
	c, err := unixsocket.Dial(context.Background(), socket)
	if err == nil {
		c.Close()
	}
	return unixsocket.NoListener(err)
}
