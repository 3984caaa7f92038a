package service_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/service"
)

// Until the restarted server sends a hello, the client's streams prefer the dead connection.
func TestRestartedPeerResetsConnBeforeItsHello(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		start := func(h host.Host) *tapestry.Node {
			n, err := tapestry.New(h)
			must(err)
			t.Cleanup(func() { n.Close() })
			return n
		}
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := net.Hosts(2)
		server, client := start(hosts[0]), start(hosts[1])
		must(server.Join(t.Context()))
		must(client.Join(t.Context(), *host.InfoFromHost(hosts[0])))
		dialed, _ := pair(t, service.NewDialer(client, service.Grace(time.Hour)), listen(t, server))
		sleep(time.Second)

		net.Crash(0)
		restarted := net.Again(0)
		start(restarted)
		must(restarted.Connect(t.Context(), *host.InfoFromHost(hosts[1])))
		expectReset(t, dialed, 0, time.Second)
	})
}
