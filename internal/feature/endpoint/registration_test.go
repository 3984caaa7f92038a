package endpoint_test

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/service"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func isPublished(n *tapestry.Node, name string) bool {
	return stack.Of(n).Overlay.Serves(pointers.Key{GUID: endpoint.GUID(name), App: endpoint.App})
}

func TestNameHasOneListenerAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Settled(t, 2)[0]
		e := stack.Of(n).Endpoint
		web, err := e.Register(t.Context(), "web", nil)
		check(t, errors.Join(err, nodetest.ErrorOf(e.Register(t.Context(), "db", nil))))
		if _, err := e.Register(t.Context(), "web", nil); !errors.Is(err, endpoint.ErrInUse) || !slices.Equal(e.Names(), []string{"db", "web"}) {
			t.Errorf("a second listener: %v; the names are %v", err, e.Names())
		}
		web.Withdraw()
		if !slices.Equal(e.Names(), []string{"db"}) {
			t.Errorf("during the withdrawal, the names are %v", e.Names())
		}
		next, err := e.Register(t.Context(), "web", nil)
		check(t, err)
		<-web.Withdraw()
		time.Sleep(time.Second)
		if !isPublished(n, "web") {
			t.Error("the earlier listener has withdrawn its successor")
		}
		<-next.Withdraw()
		if isPublished(n, "web") {
			t.Error("the service is still published")
		}
	})
}

func TestFailedRegistrationFreesTheName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Settled(t, 1)[0]
		e := stack.Of(n).Endpoint
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := e.Register(canceled, "web", nil); !errors.Is(err, context.Canceled) {
			t.Errorf("with a canceled context: %v", err)
		}
		r, err := e.Register(t.Context(), "web", nil)
		check(t, err)
		n.Close()
		<-r.Withdraw()
		if _, err := e.Register(t.Context(), "web", nil); !errors.Is(err, overlay.ErrClosed) || len(e.Names()) != 0 {
			t.Errorf("after Close: %v; the names are %v", err, e.Names())
		}
	})
}

// withConnection runs test with both ends of a connection from the second member to the first.
func withConnection(t *testing.T, test func(t *testing.T, c *nodetest.Cluster, accepted, dialed net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t)
		server, client := c.Add(), c.Add()
		c.Add()
		l, err := service.Listen(t.Context(), server.Node, "s")
		check(t, err)
		defer l.Close()
		d := service.NewDialer(client.Node)
		defer d.Close()
		dialed, err := d.DialContext(t.Context(), "tcp", "s")
		check(t, err)
		defer dialed.Close()
		accepted, err := l.Accept()
		check(t, err)
		defer accepted.Close()
		transfer(t, accepted, dialed)
		test(t, c, accepted, dialed)
	})
}

func transfer(t *testing.T, from, to net.Conn) {
	t.Helper()
	got := make([]byte, 4)
	check(t, errors.Join(to.SetReadDeadline(time.Now().Add(time.Minute)), nodetest.ErrorOf(from.Write([]byte("ping")))))
	if _, err := io.ReadFull(to, got); err != nil || string(got) != "ping" {
		t.Fatalf("read %q, %v", got, err)
	}
}

func expectAborted(t *testing.T, c net.Conn, within time.Duration) {
	t.Helper()
	began := time.Now()
	_ = c.SetReadDeadline(began.Add(within)) // It may have been aborted already.
	if _, err := c.Read(make([]byte, 1)); err == nil || err == io.EOF || time.Since(began) >= within {
		t.Errorf("after %v: %v", time.Since(began), err)
	}
}

func TestConnectionSurvivesPartition(t *testing.T) {
	withConnection(t, func(t *testing.T, c *nodetest.Cluster, accepted, dialed net.Conn) {
		c.Partition(c.Live[1])
		time.AfterFunc(20*time.Second, c.Net.HealPartitions)
		transfer(t, dialed, accepted)
		transfer(t, accepted, dialed)
	})
}

func TestConnectionEndsWhenThePeerRestarts(t *testing.T) {
	for restarted := range 2 {
		withConnection(t, func(t *testing.T, c *nodetest.Cluster, accepted, dialed net.Conn) {
			m := c.Live[restarted]
			c.Kill(m)
			c.Restart(m, m.Disk)
			expectAborted(t, []net.Conn{dialed, accepted}[restarted], 10*time.Second)
		})
	}
}

func TestOnlySessionsWithBarredNodesAreAborted(t *testing.T) {
	for side := range 2 {
		withConnection(t, func(t *testing.T, c *nodetest.Cluster, accepted, dialed net.Conn) {
			e := stack.Of(c.Live[side].Node).Endpoint
			e.AbortSessions(func(id tapestry.ID) bool { return id == c.Live[2].ID() })
			transfer(t, dialed, accepted)
			e.AbortSessions(func(id tapestry.ID) bool { return id == c.Live[1-side].ID() })
			expectAborted(t, []net.Conn{accepted, dialed}[side], time.Second)
		})
	}
}

func TestDrainWaitsForOpenConnections(t *testing.T) {
	withConnection(t, func(t *testing.T, c *nodetest.Cluster, accepted, dialed net.Conn) {
		e := stack.Of(c.Live[0].Node).Endpoint
		remaining := func() int {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			return e.AwaitSessions(ctx)
		}
		e.Drain()
		if got := remaining(); got != 1 || len(e.Names()) != 0 {
			t.Errorf("%d sessions remain, want 1; the names are %v", got, e.Names())
		}
		transfer(t, dialed, accepted)
		check(t, errors.Join(dialed.Close(), accepted.Close()))
		if got := remaining(); got != 0 {
			t.Errorf("%d sessions remain without connections", got)
		}
	})
}
