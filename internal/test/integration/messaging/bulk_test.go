package messaging_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
)

// callerEcho answers a stream with the caller's peer ID and the stream's protocol.
type callerEcho struct{ tapestry.Handler }

func (callerEcho) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	fmt.Fprint(s, s.Conn().RemotePeer(), " ", s.Protocol())
	s.Close()
}

// Bulk connections bypass the host's transports, so this test needs real sockets.
func TestBulkConnections(t *testing.T) {
	t.Parallel()
	const secret, tcp, quic = "the secret of this test", "/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"
	start := func(secret string, listen ...string) (host.Host, *tapestry.Node) {
		h, err := libp2p.New(libp2p.ListenAddrStrings(listen...))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { h.Close() })
		n, err := tapestry.New(h, tapestry.WithNetwork("test"), tapestry.WithSecret(secret), tapestry.WithBulkConnections())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		n.Handle("echo", callerEcho{})
		return h, n
	}
	ask := func(n *tapestry.Node, server host.Host) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s, err := n.OpenStreamTo(ctx, *host.InfoFromHost(server), tapestry.GUID{1}, "echo")
		if err != nil {
			return "", err
		}
		defer s.Close()
		b, err := io.ReadAll(s)
		return string(b), err
	}
	server, _ := start(secret, tcp, quic)
	caller, member := start(secret, quic)
	// The first streams use the host's connection if the dial is slow.
	for end := time.Now().Add(time.Minute); ; {
		got, err := ask(member, server)
		if got == fmt.Sprint(caller.ID(), " /tapestry/test/bulk/1.0.0") {
			break
		}
		if err != nil || time.Now().After(end) {
			t.Fatalf("%q, %v", got, err)
		}
	}
	withoutTCP, _ := start(secret, quic)
	if got, err := ask(member, withoutTCP); got != fmt.Sprint(caller.ID(), " /tapestry/test/stream/1.0.0") {
		t.Errorf("without TCP: %q, %v", got, err)
	}
	_, stranger := start("another secret, not that one", quic)
	for range 3 {
		if got, err := ask(stranger, server); got != "" || err == nil {
			t.Errorf("a stranger: %q, %v", got, err)
		}
	}
}
