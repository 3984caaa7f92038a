package bulk

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/sec"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
)

type countingConn struct {
	net.Conn
	writes int
}

func (c *countingConn) Write(p []byte) (int, error) {
	c.writes++
	return c.Conn.Write(p)
}

func TestTLSBatchesRecords(t *testing.T) {
	key, _, err := crypto.GenerateEd25519Key(nil)
	if err != nil {
		t.Fatal(err)
	}
	transport, err := NewTLS(libp2ptls.ID, key, nil)
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	defer near.Close()
	dialed := make(chan sec.SecureConn)
	go func() {
		client, _ := transport.SecureOutbound(t.Context(), far, "")
		dialed <- client
	}()
	counted := &countingConn{Conn: near}
	server, err := transport.SecureInbound(t.Context(), counted, "")
	client := <-dialed
	if err != nil || client == nil {
		t.Fatalf("handshake: %v", err)
	}
	// Each Write must arrive completely before the next one. The first records are small.
	for _, c := range []struct{ size, maxWrites int }{
		{1 << 20, 6}, {1, 1}, {maxRecord, 1}, {maxRecord + 1, 2}, {64 << 10, 1}, {maxBatch + maxRecord, 2},
	} {
		sent, got := make([]byte, c.size), make([]byte, c.size)
		rand.NewChaCha8([32]byte{}).Read(sent)
		read := make(chan error)
		go func() {
			_, err := io.ReadFull(client, got)
			read <- err
		}()
		counted.writes = 0
		if _, err := server.Write(sent); err != nil {
			t.Fatal(err)
		}
		if err := <-read; err != nil || !bytes.Equal(got, sent) || counted.writes > c.maxWrites {
			t.Errorf("%d bytes in %d writes, want at most %d: %v", c.size, counted.writes, c.maxWrites, err)
		}
	}
	far.Close()
	if _, err := server.Write(make([]byte, 64<<10)); err == nil {
		t.Error("a write to a closed connection has succeeded")
	}
}
