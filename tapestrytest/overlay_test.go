package tapestrytest_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/libp2p/go-libp2p/p2p/host/autonat"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

var object = tapestry.GUIDFromBytes([]byte("object"))

func serve(n *tapestry.Node, reply string) error {
	n.Handle("app", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte(reply), nil }))
	return n.PublishObject(context.Background(), object, "app")
}

func Example() {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	server, client := o.Add("eu"), o.Add("us")
	if err := serve(server, "hello"); err != nil {
		panic(err)
	}
	d, err := client.RouteToObject(context.Background(), object, "app", nil)
	fmt.Println(string(d.Reply), err)
	// Output: hello <nil>
}

func locate(n *tapestry.Node) (tapestry.Replica, error) {
	for r, err := range n.LocateObject(context.Background(), object, "app") {
		return r, err
	}
	panic("LocateObject yielded nothing")
}

// bubble runs test with a server in "eu" and a client in "us", 80 ms apart.
func bubble(t *testing.T, test func(t *testing.T, o *tapestrytest.Overlay, server, client *tapestry.Node)) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		o.SetRTT("eu", "us", 80*time.Millisecond)
		server, client := o.Add("eu"), o.Add("us")
		o.Add("us")
		if err := serve(server, "hello"); err != nil {
			t.Fatal(err)
		}
		test(t, o, server, client)
	})
}

func TestRTTAndZone(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, server, client *tapestry.Node) {
		if r, err := locate(client); err != nil || r.Zone != "eu" || r.Peer.ID != o.Host(server).ID() {
			t.Fatalf("located %+v, %v", r, err)
		}
		for _, rtt := range []time.Duration{80 * time.Millisecond, 30 * time.Millisecond} {
			o.SetRTT("us", "eu", rtt)
			time.Sleep(time.Second) // bubble: virtual time
			d, err := client.RouteToNode(t.Context(), server.ID(), "app", nil, tapestry.Exactly)
			if err != nil || d.RTT != rtt {
				t.Errorf("round trip of %v, %v; want %v", d.RTT, err, rtt)
			}
		}
	})
}

func TestKillIsSilentAndRestartKeepsState(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, server, client *tapestry.Node) {
		o.Kill(server)
		time.Sleep(time.Second) // bubble: virtual time
		if len(o.Host(client).Network().ConnsToPeer(o.Host(server).ID())) == 0 {
			t.Error("the client was told that the connection has closed")
		}
		time.Sleep(time.Minute) // bubble: virtual time
		if _, err := locate(client); !errors.Is(err, tapestry.ErrNotFound) {
			t.Fatalf("after the kill: %v", err)
		}
		o.Restart(server)
		time.Sleep(5 * time.Second) // bubble: virtual time
		if r, err := locate(client); err != nil || r.ID != server.ID() {
			t.Fatalf("after the restart: %+v, %v", r, err)
		}
	})
}

func TestPartitionAndHeal(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, server, client *tapestry.Node) {
		o.Partition(server)
		if _, err := client.RouteToObject(t.Context(), object, "app", nil); err == nil {
			t.Fatal("a message crossed the partition")
		}
		o.Heal()
		time.Sleep(time.Minute) // bubble: virtual time
		if _, err := client.RouteToObject(t.Context(), object, "app", nil); err != nil {
			t.Fatal(err)
		}
	})
}

func TestAddPanicsOnInvalidOption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		defer func() {
			if err, _ := recover().(error); !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("panic with %v, want ErrOption", err)
			}
		}()
		o.Add("", tapestry.WithMaxLinks(1))
	})
}

// The bubble panics if a goroutine outlives Close, as an AutoNAT dial to a killed host would.
func TestCloseDuringDialBack(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, server, client *tapestry.Node) {
		go autonat.NewAutoNATClient(o.Host(client), nil, nil).DialBack(t.Context(), o.Host(server).ID())
		time.Sleep(60 * time.Millisecond) // bubble: the request has arrived, and the dial has not
		o.Kill(client)
	})
}

func TestKilledNodesAreReleased(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, _, _ *tapestry.Node) {
		var killed []weak.Pointer[tapestry.Node]
		n := o.Add("eu")
		for range 3 {
			killed = append(killed, weak.Make(n))
			o.Kill(n)
			time.Sleep(time.Minute) // bubble: lets the peers' connections time out
			runtime.GC()            // must not take what Restart needs
			n = o.Restart(n)
		}
		runtime.GC()
		for i, n := range killed {
			if n.Value() != nil {
				t.Errorf("killed node %d is still in memory", i)
			}
		}
	})
}

func TestRestartRunsSetupBeforeJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		client := o.Add("")
		runs := 0
		server := o.Add("", tapestry.WithSetup(func(n *tapestry.Node) error {
			runs++
			reply := fmt.Append(nil, runs, n.State())
			n.Handle("app", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return reply, nil }))
			return nil
		}))
		server = o.Restart(server)
		if d, err := client.Query(t.Context(), server.ID(), "app", nil); err != nil || string(d.Reply) != "2 new" {
			t.Errorf("got %q, %v", d.Reply, err)
		}
	})
}
