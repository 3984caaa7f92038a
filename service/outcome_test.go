package service_test

import (
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// tally makes calls, 20 ms apart, and counts them by the name that they return.
func tally(calls int, call func() string) map[string]int {
	counts := map[string]int{}
	for range calls {
		counts[call()]++
		sleep(20 * time.Millisecond)
	}
	return counts
}

// getName returns a call for tally that sends an HTTP request.
func getName(d *service.Dialer) func() string {
	client := &http.Client{Transport: d.Transport(), Timeout: time.Second}
	return func() string {
		by, _ := request(client, http.MethodGet)
		return by
	}
}

// readName returns a call for tally that reads from a new connection.
func readName(t *testing.T, d *service.Dialer) func() string {
	return func() string {
		c := dial(t, d)
		defer c.Close()
		c.SetDeadline(time.Now().Add(time.Second))
		name, _ := io.ReadAll(c)
		return string(name)
	}
}

func handleConns(l net.Listener, handle func(net.Conn)) {
	for c, err := l.Accept(); err == nil; c, err = l.Accept() {
		go func() {
			defer c.Close()
			handle(c)
		}()
	}
}

func writeName(name string) func(net.Conn) { return func(c net.Conn) { io.WriteString(c, name) } }

func respondWith(status int, name string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		io.WriteString(w, name)
	}
}

func TestReplicaThatFailsRequestsIsAvoided(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"500":       respondWith(500, ""),
		"429":       respondWith(429, "near"),
		"hangs":     func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"truncates": func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "9") },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
				go http.Serve(listen(t, o.Add("near")), handler)
				serveHTTP(t, o.Add("far"), "far")
				if got := tally(600, getName(warmDialer(t, o))); got["far"] <= 588 {
					t.Errorf("calls %v", got)
				}
			})
		})
	}
}

func TestReplicaThatFailsConnsIsAvoided(t *testing.T) {
	for name, handle := range map[string]func(net.Conn){
		"resets": func(c net.Conn) {
			sleep(time.Millisecond)
			c.(interface{ Reset() error }).Reset()
		},
		"closes": func(net.Conn) {},
		"hangs":  func(c net.Conn) { io.Copy(io.Discard, c) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
				go handleConns(listen(t, o.Add("near")), handle)
				go handleConns(listen(t, o.Add("far")), writeName("far"))
				if got := tally(600, readName(t, warmDialer(t, o))); got["far"] <= 588 {
					t.Errorf("calls %v", got)
				}
			})
		})
	}
}

// warmDialer returns a dialer in "home" that has had time to connect to the replicas.
func warmDialer(t *testing.T, o *tapestrytest.Overlay, opts ...service.DialOption) *service.Dialer {
	d := service.NewDialer(o.Add("home"), opts...)
	viewOf(t, d)
	sleep(time.Second)
	return d
}

func viewOf(t *testing.T, d *service.Dialer) []service.Replica {
	for replicas := range d.Watch(t.Context(), "weather") {
		return replicas
	}
	return nil
}

func TestCallersErrorsKeepCallsNear(t *testing.T) {
	// It takes three calls to see that the far replica fails too, and then at most one in twenty.
	for _, c := range []struct{ near, far, moved int }{{404, 200, 0}, {500, 500, 3 + 5}} {
		bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
			go http.Serve(listen(t, o.Add("near")), respondWith(c.near, "near"))
			go http.Serve(listen(t, o.Add("far")), respondWith(c.far, "far"))
			if got := tally(100, getName(warmDialer(t, o))); got["near"] < 100-c.moved {
				t.Errorf("%+v: calls %v", c, got)
			}
		})
	}
}

func TestAffinityFollowsOpenConns(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		for range 2 { // They close without an answer, as PostgreSQL does after a cancel request.
			go handleConns(listen(t, o.Add("far")), func(c net.Conn) { c.Read(make([]byte, 1)) })
		}
		d := service.NewDialer(o.Add("home"), service.ClientAffinity(), service.SpillAt(1))
		first := dial(t, d)
		near := o.Add("near")
		go handleConns(listen(t, near), writeName("near"))
		got := tally(30, func() string {
			c := dial(t, d)
			defer c.Close()
			c.Write([]byte{0})
			io.ReadAll(c)
			return c.RemoteAddr().String()
		})
		if got[first.RemoteAddr().String()] != 30 {
			t.Errorf("with a connection to %v: %v", first.RemoteAddr(), got)
		}
		first.Close()
		second := dial(t, d)
		if second.RemoteAddr().(service.Addr).Peer != o.Host(near).ID() {
			t.Error("the idle client has not moved to the nearer replica")
		}
		o.Kill(near)
		if dial(t, d).RemoteAddr() == second.RemoteAddr() {
			t.Error("the client has stayed with a crashed replica")
		}
	})
}

func TestAffinitySpreadsClients(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		o.SetRTT("home", "second", 5*time.Millisecond)
		for _, zone := range []string{"near", "second", "second", "second"} {
			go echo(listen(t, o.Add(zone)))
		}
		got := tally(12, func() string {
			n := o.Add("home")
			a := dial(t, service.NewDialer(n, service.ClientAffinity())).RemoteAddr()
			if b := dial(t, service.NewDialer(n, service.ClientAffinity())).RemoteAddr(); a != b {
				t.Errorf("two dialers of one node have chosen %v and %v", a, b)
			}
			return a.String()
		})
		if len(got) < 2 {
			t.Errorf("clients %v", got)
		}
	})
}

func TestAffinityLeavesAReplicaThatHangs(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		go handleConns(listen(t, o.Add("near")), func(c net.Conn) { io.Copy(io.Discard, c) })
		go handleConns(listen(t, o.Add("far")), writeName("far"))
		call := readName(t, warmDialer(t, o, service.ClientAffinity()))
		names := make(chan string, 40)
		for range cap(names) { // Each connection overlaps the next.
			go func() { names <- call() }()
			sleep(500 * time.Millisecond)
		}
		failed := 0
		for range cap(names) {
			if <-names == "" {
				failed++
			}
		}
		if failed > 10 {
			t.Errorf("%d of %d calls failed", failed, cap(names))
		}
	})
}
