package main

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func TestSelectSocketFallsBackToService(t *testing.T) {
	ostest.SkipOnWindows(t, "systemd")
	t.Chdir(t.TempDir())
	socket := func(state string) string { return filepath.Join(state, "control.sock") }
	listen := func(state string) net.Listener {
		t.Helper()
		if err := os.MkdirAll(state, 0o700); err != nil {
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
		if got := selectSocket(cfg, "usual", "service"); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	usual := config.Config{State: "usual"}
	check(usual, socket("usual"))
	defer listen("service").Close()
	check(usual, socket("service"))
	check(config.Config{State: "other"}, socket("other"))
	check(config.Config{State: usual.State, Socket: "x"}, "x")
	own := listen("usual")
	check(usual, socket("usual"))
	own.(*net.UnixListener).SetUnlinkOnClose(false) // leave a stale socket, like a killed daemon
	own.Close()
	check(usual, socket("service"))
}
