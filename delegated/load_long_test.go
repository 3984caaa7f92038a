//go:build long

package delegated_test

import (
	"context"
	"net"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// In real time the clients saturate the CPU, so the serving node reads its neighbors' heartbeats
// late. It must not declare them dead.
func TestManyClientsOverTCP(t *testing.T) {
	nodes := nodetest.Overlay(t, p2ptest.Loopback(t, 1, 3, tapestry.HostOptions(tapestry.DefaultMaxLinks)), nil)
	handler, err := delegated.New(nodes[0], loadConfig)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := delegated.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := delegated.NewServer(handler)
	go server.Serve(listener)
	defer server.Close()
	checkUnderLoad(t, func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, listener.Addr().String())
	}, nodes[1:], 300)
}
