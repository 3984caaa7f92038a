package main

import (
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

type managerKey struct{}

// startManager opens the notification socket that systemd would listen on.
func startManager(ts *testscript.TestScript, _ bool, _ []string) {
	dir, err := os.MkdirTemp("/tmp", "") // The script's directory may be too long for a socket.
	ts.Check(err)
	ts.Defer(func() { os.RemoveAll(dir) })
	path := filepath.Join(dir, "notify.sock")
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	ts.Check(err)
	ts.Defer(func() { c.Close() })
	ts.Setenv("NOTIFY_SOCKET", path)
	ts.Value(managerKey{}).(*manager).conn = c
}

// manager is a script's fake systemd. conn is nil until the script starts it.
type manager struct{ conn *net.UnixConn }

func expectNotification(ts *testscript.TestScript, _ bool, args []string) {
	c := ts.Value(managerKey{}).(*manager).conn
	ts.Check(c.SetReadDeadline(time.Now().Add(waitTimeout)))
	for b := make([]byte, 1024); ; {
		n, err := c.Read(b)
		if err != nil {
			ts.Fatalf("no daemon sent %s: %v", args[0], err)
		}
		if string(b[:n]) == args[0] {
			return
		}
	}
}
