package service_test

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
)

// Over real sockets, a heavy connection gets a TCP connection, and survives its loss.
func TestHeavyConnMovesToTCP(t *testing.T) {
	open := func(cfg tapestry.Config) *tapestry.Node {
		cfg.Listen = []string{"127.0.0.1:0"}
		n, err := tapestry.Open(t.Context(), cfg, tapestry.WithBulkConnections())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		return n
	}
	server := open(tapestry.Config{Create: true})
	token, err := server.Invite(server.Host().Addrs()[0].String())
	if err != nil {
		t.Fatal(err)
	}
	dialed, accepted := pair(t, service.NewDialer(open(tapestry.Config{Token: token})), listen(t, server))
	if source, ok := service.SourceAddr(accepted); !ok || !source.Addr().IsLoopback() {
		t.Errorf("the source is %v", source)
	}
	go io.Copy(accepted, accepted)
	for range 1000 {
		expectEcho(t, dialed)
		for _, c := range server.Host().Network().Conns() {
			if c.ConnState().StreamMultiplexer == "/tapestry/single/1.0.0" {
				expectEcho(t, dialed)
				go c.Close()
				expectEcho(t, dialed)
				return
			}
		}
	}
	t.Error("the server has no dedicated connection")
}

func expectEcho(t *testing.T, c net.Conn) {
	t.Helper()
	for _, size := range []int{1, 100, 8000, 3 << 20} {
		sent, got := make([]byte, size), make([]byte, size)
		rand.Read(sent)
		go c.Write(sent)
		if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, sent) {
			t.Fatalf("%d bytes differ, or: %v", size, err)
		}
	}
}
