package main

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
)

func TestSelectSocketFallsBackToService(t *testing.T) {
	dir, err := os.MkdirTemp("", "") // t.TempDir is too long for a socket path
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	socket := func(state string) string { return filepath.Join(dir, state, "control.sock") }
	listen := func(state string) net.Listener {
		t.Helper()
		if err := os.MkdirAll(filepath.Join(dir, state), 0o700); err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("unix", socket(state))
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	check := func(cfg config.Config, want string) {
		t.Helper()
		if got := selectSocket(cfg, filepath.Join(dir, "usual"), filepath.Join(dir, "service")); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	usual := config.Config{State: filepath.Join(dir, "usual")}
	check(usual, socket("usual"))
	defer listen("service").Close()
	check(usual, socket("service"))
	check(config.Config{State: filepath.Join(dir, "other")}, socket("other"))
	check(config.Config{State: usual.State, Socket: "x"}, "x")
	own := listen("usual")
	check(usual, socket("usual"))
	own.(*net.UnixListener).SetUnlinkOnClose(false) // leave a stale socket, like a killed daemon
	own.Close()
	check(usual, socket("service"))
}
