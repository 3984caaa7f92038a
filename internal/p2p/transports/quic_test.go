package transports

import (
	"errors"
	"io"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/quic-go/quic-go"
)

func TestQUICPacketSizeIsFixed(t *testing.T) {
	const listen, packetSize = "/ip4/127.0.0.1/udp/0/quic-v1", 1280
	client, server := newHost(t, listen), newHost(t, listen)
	server.SetStreamHandler("/echo", func(s network.Stream) { io.Copy(s, s) })
	if err := client.Connect(t.Context(), *host.InfoFromHost(server)); err != nil {
		t.Fatal(err)
	}
	s, err := client.NewStream(t.Context(), server.ID(), "/echo")
	if err != nil {
		t.Fatal(err)
	}
	message := make([]byte, 4*packetSize)
	for range 100 { // MTU discovery would send a probe every five round trips.
		if _, err := s.Write(message); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(s, message); err != nil {
			t.Fatal(err)
		}
	}
	for name, h := range map[string]host.Host{"client": client, "server": server} {
		var q *quic.Conn
		if !h.Network().Conns()[0].As(&q) {
			t.Fatal("no QUIC connection")
		}
		// A datagram must fit into one packet, so the error reveals the packet size.
		tooLarge, ok := errors.AsType[*quic.DatagramTooLargeError](q.SendDatagram(message))
		if !ok {
			t.Fatal("a datagram of several packets was accepted")
		}
		if got := tooLarge.MaxDatagramPayloadSize; got > packetSize {
			t.Errorf("a packet of the %s holds %d bytes", name, got)
		}
	}
}
