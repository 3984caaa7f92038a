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

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

func TestSlowStoreOutlivesOneHangingObject(t *testing.T) {
	for _, delay := range []time.Duration{0, checkTimeout - time.Millisecond, checkTimeout + time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			set := &objectSet{samples: &samples{has: func(idspace.ID) bool { return true }}}
			set.samples.add([]sample{{idspace.ID{1}, "./hangs"}, {idspace.ID{2}, "./works"}})
			m := newMonitor(Spec{URL: "http://store"}, set)
			m.check.Dial = func(context.Context, string) (net.Conn, error) {
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					r, err := http.ReadRequest(bufio.NewReader(server))
					if err == nil && r.URL.Path != "/hangs" {
						time.Sleep(delay)
						io.WriteString(server, "HTTP/1.1 204 No Content\r\n\r\n")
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
