package stores

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestSlowStoreOutlivesOneHangingObject(t *testing.T) {
	for _, delay := range []time.Duration{0, checkTimeout - time.Millisecond, checkTimeout + time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			set := &objectSet{samples: &samples{has: func(idspace.ID) bool { return true }}}
			set.samples.add([]sample{{idspace.ID{1}, "./hangs"}, {idspace.ID{2}, "./works"}})
			m := newMonitor(Spec{URL: "http://store"}, set)
			m.dial = func(context.Context, string) (net.Conn, error) {
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					r, err := http.ReadRequest(bufio.NewReader(server))
					if err == nil && r.URL.Path != "/hangs" {
						time.Sleep(delay)
						io.WriteString(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
					}
					io.Copy(io.Discard, server)
				}()
				return client, nil
			}
			if err := m.checkOnce(t.Context()); (err == nil) != (delay < checkTimeout) {
				t.Errorf("with responses after %v, the check returns %v", delay, err)
			}
			time.Sleep(delay) // The server ends.
		})
	}
}

func TestCheckCountsOnlyTheFile(t *testing.T) {
	const page, missing = "200 OK\r\nContent-Type: text/html\r\nEtag: \"index\"", "404 Not Found"
	for _, c := range []struct {
		absent, object   string
		healthy, doubted bool
	}{
		{missing, page, true, false}, {page, "200 OK", true, false}, {page, page, false, true},
		{missing, "204 No Content", false, true}, {missing, "302 Found\r\nLocation: /login", true, true},
	} {
		set := &objectSet{samples: &samples{has: func(idspace.ID) bool { return true }}}
		set.samples.add([]sample{{idspace.ID{1}, "./file"}})
		m := newMonitor(Spec{URL: "http://store"}, set)
		m.dial = func(context.Context, string) (net.Conn, error) {
			client, server := net.Pipe()
			go func() {
				defer server.Close()
				r, _ := http.ReadRequest(bufio.NewReader(server))
				io.WriteString(server, "HTTP/1.1 "+map[bool]string{true: c.object, false: c.absent}[r.URL.Path == "/file"]+"\r\nContent-Length: 0\r\n\r\n")
			}()
			return client, nil
		}
		if err := m.checkOnce(t.Context()); (err == nil) != c.healthy || (m.lastDoubt() != nil) != c.doubted {
			t.Errorf("%+v: %v, %v", c, err, m.lastDoubt())
		}
	}
}
