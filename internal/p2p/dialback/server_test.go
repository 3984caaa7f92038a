package dialback

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/multiformats/go-multiaddr"
)

// The requester's open and closed addresses, and an address of a third party.
const (
	openAddr    = "/ip4/192.0.2.7/tcp/4160"
	closedAddr  = "/ip4/192.0.2.7/udp/4160/quic-v1"
	foreignAddr = "/ip4/192.0.2.8/tcp/4160"
)

// The fakes below implement only the methods that Server calls. They open no sockets.
type (
	fakeStream struct {
		network.Stream
		request  io.Reader
		response strings.Builder
	}
	fakeConn      struct{ network.Conn }
	fakeHost      struct{ host.Host }
	fakeNetwork   struct{ network.Network }
	fakeTransport struct{ transport.Transport }
	fakeDialed    struct{ transport.CapableConn }
)

func (s *fakeStream) Read(p []byte) (int, error)  { return s.request.Read(p) }
func (s *fakeStream) Write(p []byte) (int, error) { return s.response.Write(p) }
func (*fakeStream) Close() error                  { return nil }
func (*fakeStream) SetDeadline(time.Time) error   { return nil }
func (*fakeStream) Conn() network.Conn            { return fakeConn{} }

func (fakeConn) As(any) bool                          { return false }
func (fakeConn) RemotePeer() peer.ID                  { return "requester" }
func (fakeConn) RemoteMultiaddr() multiaddr.Multiaddr { return multiaddr.StringCast(openAddr) }

func (fakeHost) Network() network.Network { return fakeNetwork{} }
func (fakeHost) Close() error             { return nil }
func (fakeDialed) Close() error           { return nil }

func (fakeNetwork) TransportForDialing(multiaddr.Multiaddr) transport.Transport {
	return fakeTransport{}
}

func (fakeTransport) Dial(_ context.Context, a multiaddr.Multiaddr, _ peer.ID) (transport.CapableConn, error) {
	if a.String() != openAddr {
		return nil, errors.New("timeout")
	}
	return fakeDialed{}, nil
}

func TestServerResponses(t *testing.T) { synctest.Test(t, testServerResponses) }

func testServerResponses(t *testing.T) {
	srv := newServer(func() (host.Host, error) { return fakeHost{}, nil })
	srv.mtu = func(multiaddr.Multiaddr) (int, error) { return 1280, nil }
	probe := func() (tried []Tried, err error) {
		s := &fakeStream{request: strings.NewReader(`["` + openAddr + `","` + foreignAddr + `","` + closedAddr + `"]`)}
		srv.Serve(t.Context(), s)
		dec := json.NewDecoder(strings.NewReader(s.response.String()))
		var hello greeting
		if err := dec.Decode(&hello); err != nil || hello.SeenAs != "192.0.2.7" || hello.Time.IsZero() {
			t.Fatalf("greeting %+v, %v", hello, err)
		}
		for {
			var results []Tried
			if err = dec.Decode(&results); len(results) == 0 {
				break
			}
			tried = append(tried, results...)
		}
		slices.SortFunc(tried, func(a, b Tried) int { return strings.Compare(a.Addr, b.Addr) })
		return tried, err
	}

	// The requester's address is not public, so another one is tried, but its error is withheld.
	want := []Tried{{Addr: openAddr}, {Addr: closedAddr, Failure: "timeout", MTU: 1280}, {Addr: foreignAddr, Failure: "unreachable"}}
	if got, err := probe(); err != nil || !slices.Equal(got, want) {
		t.Errorf("idle server: %+v, %v; want %+v", got, err, want)
	}

	for range maxPeerProbes {
		srv.acquire("requester")
	}
	if got, err := probe(); !errors.Is(err, io.EOF) {
		t.Errorf("busy server: %+v, %v; want only the greeting", got, err)
	}
}
