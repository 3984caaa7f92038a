package tunnel_test

import (
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

func TestHealthyServerIsLeftAlone(t *testing.T) {
	t.Parallel()
	var passive, unchecked atomic.Int32
	ticks := make(chan struct{})
	h := newHost(t, newOverlay(t))
	h.configure(
		"expose passive="+backend(t, func(*net.TCPConn) { passive.Add(1) }).Addr().String()+" check-interval=1ms",
		"expose none="+backend(t, func(*net.TCPConn) { unchecked.Add(1) }).Addr().String()+" check=none",
		"expose tcp="+backend(t, func(*net.TCPConn) {
			select {
			case ticks <- struct{}{}:
			default:
			}
		}).Addr().String()+" check=tcp check-interval=100ms")
	for range 25 {
		<-ticks
	}
	// Without a socket table, the first probe is confirmed once.
	if passive.Load() > 2 || unchecked.Load() > 0 {
		t.Errorf("%d connections by default, and %d with check=none", passive.Load(), unchecked.Load())
	}
}

func TestStoppedServerIsWithdrawn(t *testing.T) {
	t.Parallel()
	h := newHost(t, newOverlay(t))
	l := backend(t, echoAtEOF)
	h.configure("expose svc=" + l.Addr().String())
	h.await("is published")
	l.Close()
	if !tunnel.HasSocketTable() { // Then it takes a caller.
		h.dial("svc")
	}
	h.await("is not published")
	defer must(net.Listen("tcp", l.Addr().String())).Close()
	h.await("is published")
}

func TestCheckWithCAAndTimeout(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hang" {
			<-r.Context().Done()
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	ca := filepath.Join(t.TempDir(), "my ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	h := newHost(t, newOverlay(t))
	entry := "expose svc=" + server.Listener.Addr().String() + " check-interval=50ms check=" + server.URL
	withCA := " check-ca=" + strings.ReplaceAll(ca, " ", `\ `)
	h.configure(entry)
	h.await("certificate")
	h.configure(entry + withCA)
	h.await("is published")
	h.configure(entry + "/hang check-timeout=50ms" + withCA)
	h.await("is not published")
}

func TestProxyProtocolPrecedesData(t *testing.T) {
	t.Parallel()
	received := make(chan string, 10)
	l := backend(t, func(c *net.TCPConn) {
		all, _ := io.ReadAll(c)
		received <- string(all)
		c.Write(all)
	})
	o := newOverlay(t)
	server, client := newHost(t, o), newHost(t, o)
	server.configure("expose svc=" + l.Addr().String() + " proxy-protocol")
	server.await("is published")
	const signature = "\r\n\r\n\x00\r\nQUIT\n"
	if probe := <-received; probe != signature+"\x20\x00\x00\x00" {
		t.Errorf("the probe sent %q", probe)
	}
	c := must(client.dial("svc"))
	io.WriteString(c, "data")
	c.(interface{ CloseWrite() error }).CloseWrite()
	if got := string(must(io.ReadAll(c))); !strings.HasPrefix(got, signature+"\x21") || !strings.HasSuffix(got, client.id.String()+"data") {
		t.Errorf("the server received %q", got)
	}
}
