package objects_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// callerEcho answers a stream with the caller's peer ID and the stream's protocol.
type callerEcho struct{ tapestry.Handler }

func (callerEcho) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	fmt.Fprint(s, s.Conn().RemotePeer(), " ", s.Protocol())
	s.Close()
}

const bulkSecret = "the secret of this test"

func startBulkNode(t *testing.T, secret string, listen ...string) (host.Host, *tapestry.Node) {
	h, err := libp2p.New(libp2p.ListenAddrStrings(listen...))
	check(t, err)
	t.Cleanup(func() { h.Close() })
	n := nodetest.New(t, h, tapestry.WithNetwork("test"), tapestry.WithSecret(secret), tapestry.WithBulkConnections())
	n.Handle("echo", callerEcho{})
	return h, n
}

// Bulk connections bypass the host's transports, so this test needs real sockets.
func TestBulkConnections(t *testing.T) {
	t.Parallel()
	const tcp, quic = "/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"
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
	server, _ := startBulkNode(t, bulkSecret, tcp, quic)
	caller, member := startBulkNode(t, bulkSecret, quic)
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
	withoutTCP, _ := startBulkNode(t, bulkSecret, quic)
	if got, err := ask(member, withoutTCP); got != fmt.Sprint(caller.ID(), " /tapestry/test/stream/1.0.0") {
		t.Errorf("without TCP: %q, %v", got, err)
	}
	_, stranger := startBulkNode(t, "another secret, not that one", quic)
	for range 3 {
		if got, err := ask(stranger, server); got != "" || err == nil {
			t.Errorf("a stranger: %q, %v", got, err)
		}
	}
}

// holder answers a stream with one byte, and keeps it open until the caller closes it.
type holder struct{ tapestry.Handler }

func (holder) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	s.Write([]byte{0})
	io.Copy(io.Discard, s)
}

func TestBulkStreamsPerPeer(t *testing.T) {
	t.Parallel()
	const limit = 32
	server, n := startBulkNode(t, bulkSecret, "/ip4/127.0.0.1/tcp/0")
	n.Handle("hold", holder{})
	// open returns a bulk stream, and the result of reading from it.
	open := func(caller *tapestry.Node) (network.Stream, error) {
		for {
			s, err := caller.OpenStreamTo(t.Context(), *host.InfoFromHost(server), tapestry.GUID{1}, "hold")
			check(t, err)
			_, err = io.ReadFull(s, make([]byte, 1))
			if s.Protocol() == "/tapestry/test/bulk/1.0.0" {
				return s, err
			}
			s.Reset() // The dial was slow.
		}
	}
	_, greedy := startBulkNode(t, bulkSecret, "/ip4/127.0.0.1/tcp/0")
	var last network.Stream
	for i := range limit {
		var err error
		last, err = open(greedy)
		if err != nil {
			t.Fatalf("stream %d: %v", i, err)
		}
	}
	_, err := open(greedy)
	if reset, ok := errors.AsType[*network.StreamError](err); !ok || reset.ErrorCode != 0x7a02 {
		t.Fatalf("a stream beyond the limit: %v", err)
	}
	_, other := startBulkNode(t, bulkSecret, "/ip4/127.0.0.1/tcp/0")
	if _, err := open(other); err != nil {
		t.Errorf("another peer: %v", err)
	}
	last.Close()
	for end := time.Now().Add(time.Minute); err != nil; _, err = open(greedy) {
		if time.Now().After(end) {
			t.Fatalf("after a stream has closed: %v", err)
		}
	}
}
