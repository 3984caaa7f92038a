package tunnel_test

import (
	"net"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/service"
)

func TestReplicasAreThoseOfThePort(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	good, broken, c := newHost(t, o), newHost(t, o), newHost(t, o)
	expose(t, good.Forwarder, named(t, "good"), "").await("is published")
	expose(t, broken.Forwarder, backend(t, func(*net.TCPConn) {}).Addr().String(), "none").await("is published")
	viewOfBroken := func() (view service.Replica) {
		for _, r := range must(c.Replicas(t.Context(), "SVC")) {
			if r.Addr.Peer == broken.id {
				view = r
			}
		}
		return view
	}
	c.configure("connect svc=0")
	port := c.await("is reachable at ")
	c.await("replicas available: 2")
	view := viewOfBroken()
	for ; view.State != service.Failing; view = viewOfBroken() {
		conns := make([]net.Conn, 4) // Concurrent calls spread over the replicas.
		for i := range conns {
			conns[i], _ = caller{host: c}.send(port, "", 0)
		}
		for _, conn := range conns {
			ask(conn)
			conn.Close()
		}
	}
	if view.Reason == "" {
		t.Errorf("no reason: %+v", view)
	}
	c.configure("connect svc=0 peer=" + good.id.String())
	for viewOfBroken().State != tunnel.Excluded {
	}
}
