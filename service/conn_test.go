package service_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/nettest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func TestConnConformance(t *testing.T) {
	o := tapestrytest.NewOverlay()
	defer o.Close()
	o.SetRTT("", "", 0)
	server := o.Add("")
	l := listen(t, server)
	for name, client := range map[string]*tapestry.Node{"remote": o.Add(""), "own": server} {
		d := service.NewDialer(client)
		t.Run(name, func(t *testing.T) {
			nettest.TestConn(t, func() (c1, c2 net.Conn, stop func(), err error) {
				if c1, err = d.DialContext(t.Context(), "tcp", "weather"); err == nil {
					c2, err = l.Accept()
				}
				return c1, c2, func() { c1.Close(); c2.Close() }, err
			})
		})
	}
}

// exchange sends data to an echo server, half-closes, and reads until EOF.
func exchange(c net.Conn, data []byte) error {
	defer c.Close()
	go func() {
		c.Write(data)
		c.(interface{ CloseWrite() error }).CloseWrite()
	}()
	got, err := io.ReadAll(c)
	if err == nil && !bytes.Equal(got, data) {
		err = fmt.Errorf("echo of %d bytes differs from the %d sent", len(got), len(data))
	}
	return err
}

func TestConnThousandsToOnePeer(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		go echo(listen(t, o.Add("near")))
		d := service.NewDialer(o.Add("home"))
		var conns []net.Conn
		for range 5000 {
			conns = append(conns, dial(t, d))
		}
		var all sync.WaitGroup
		for _, c := range conns {
			all.Go(func() {
				if err := exchange(c, []byte(rand.Text())); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	})
}

func TestConnBulkIsNotBlockedByStalledReader(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		go echo(listen(t, o.Add("far")))
		d := service.NewDialer(o.Add("home"))
		data := make([]byte, 16<<20)
		rand.Read(data)
		go dial(t, d).Write(data)
		began := time.Now()
		if err := exchange(dial(t, d), data); err != nil {
			t.Fatal(err)
		}
		// The initial window alone would allow 64 KiB per 40 ms, and take over 10 s.
		if took := time.Since(began); took > 4*time.Second {
			t.Errorf("took %v", took)
		}
	})
}

func TestConnDeliversDataAfterCloseAndShutdown(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		server := o.Add("far")
		l := listen(t, server)
		c := dial(t, service.NewDialer(o.Add("home")))
		s, _ := l.Accept()
		s.Write(make([]byte, 60_000))
		s.Close()
		if err := server.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		sleep(time.Minute)
		if n, err := io.Copy(io.Discard, c); n != 60_000 || err != nil {
			t.Errorf("read %d bytes, %v", n, err)
		}
		if _, err := c.Write([]byte("late")); err == nil {
			t.Error("a write to a closed peer succeeded")
		}
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after the node's shutdown: %v", err)
		}
	})
}

func TestListenerSeesCallersPeerID(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		server, client := o.Add("near"), o.Add("home", tapestry.WithMode(tapestry.ModeClient))
		go http.Serve(listen(t, server), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			addr, err := service.ParseAddr(r.RemoteAddr)
			fmt.Fprint(w, addr.Peer, " ", err)
		}))
		for _, n := range []*tapestry.Node{client, server} {
			got, err := request(&http.Client{Transport: service.NewDialer(n).Transport()}, "GET")
			if want := o.Host(n).ID().String() + " <nil>"; got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		}
	})
}

// A node on the small side of a partition must not take that side for the overlay.
func TestCallsToAllNodesReportAPartition(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		const app = "test"
		topic := tapestry.GUID{1}
		// gaps counts the calls that report something as missing.
		gaps := func(n *tapestry.Node) (count int) {
			all, _ := n.Multicast(t.Context(), tapestry.Everybody, app, nil)
			list, _ := n.Nodes(t.Context(), tapestry.Everybody)
			_, err := service.Names(t.Context(), n)
			for _, reported := range []bool{all.Failed > 0, len(list.Missing) > 0, errors.Is(err, tapestry.ErrIncomplete)} {
				if reported {
					count++
				}
			}
			return count
		}
		first := o.Add("")
		if got := gaps(first); got > 0 {
			t.Errorf("%d calls of a new node report a gap", got)
		}
		client := o.Add("", tapestry.WithMode(tapestry.ModeClient))
		o.Add("")
		o.Add("")
		if err := first.PublishObject(t.Context(), topic, app); err != nil {
			t.Fatal(err)
		}
		sleep(20 * time.Second)
		check := func(wantGaps, wantFailed int) {
			t.Helper()
			for i, n := range []*tapestry.Node{first, client} {
				report, err := n.RouteToAll(t.Context(), topic, app, nil)
				if got := gaps(n); got != wantGaps || err != nil || report.Failed != wantFailed {
					t.Errorf("node %d: %d calls report a gap, want %d; RouteToAll: %+v, %v", i, got, wantGaps, report, err)
				}
			}
		}
		check(0, 0)
		o.Partition(first, client)
		sleep(3 * time.Minute)
		check(3, 1)
		o.Heal()
		sleep(3 * time.Minute)
		check(0, 0)
	})
}

func TestListenAgainAndNames(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		server, client := o.Add("near"), o.Add("home")
		d := service.NewDialer(client)
		if _, err := d.DialContext(t.Context(), "tcp", "weather"); !errors.Is(err, tapestry.ErrNotFound) {
			t.Fatalf("dial without replicas: %v", err)
		}
		l := listen(t, server)
		go echo(l)
		old := dial(t, d)
		if _, err := service.Listen(t.Context(), server, "Weather"); err == nil {
			t.Error("a second listener on the name was allowed")
		}
		l.Close()
		go echo(listen(t, server))
		sleep(10 * time.Millisecond)
		if err := errors.Join(exchange(dial(t, d), []byte("new")), exchange(old, []byte("old"))); err != nil {
			t.Error(err)
		}
		if _, err := service.Listen(t.Context(), client, "DB"); err != nil {
			t.Fatal(err)
		}
		if names, err := service.Names(t.Context(), client); !slices.Equal(names, []string{"db", "weather"}) {
			t.Errorf("names %q, %v", names, err)
		}
		server = o.Restart(server)
		sleep(5 * time.Second)
		for g := range server.Published() {
			t.Errorf("%v is published after a restart, without a listener", g)
		}
	})
}

func TestListenerShutdownTimesOut(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		l := listen(t, o.Add("near"))
		go echo(l)
		d := service.NewDialer(o.Add("home"))
		c := dial(t, d)
		d.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := l.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Shutdown: %v", err)
		}
		if err := exchange(c, []byte("still open")); err != nil {
			t.Error(err)
		}
		if err := l.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
		if _, err := d.DialContext(t.Context(), "tcp", "weather"); !errors.Is(err, net.ErrClosed) {
			t.Errorf("dial after Close: %v", err)
		}
	})
}

func TestInvalidArguments(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		n := o.Add("")
		errOf := func(_ io.Closer, err error) error { return err }
		for i, err := range []error{
			errOf(service.Listen(t.Context(), n, "")),
			errOf(service.Listen(t.Context(), n, "a b")),
			errOf(service.Listen(t.Context(), n, "a", service.MaxConns(0))),
			errOf(service.NewDialer(n).DialContext(t.Context(), "tcp", "a/b")),
			errOf(service.NewDialer(n, service.Prefer("")).DialContext(t.Context(), "tcp", "a")),
		} {
			if !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("case %d: %v", i, err)
			}
		}
		if _, err := service.NewDialer(n).DialContext(t.Context(), "udp", "a"); !errors.As(err, new(net.UnknownNetworkError)) {
			t.Errorf("udp: %v", err)
		}
	})
}
