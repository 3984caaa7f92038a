package service_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// cluster starts the replicas "0" to "2" in the zone "near", and returns a dialer in "home".
func cluster(t *testing.T, o *tapestrytest.Overlay) (d *service.Dialer, nodes []*tapestry.Node, listeners []*service.Listener) {
	client := o.Add("home")
	for i := range 3 {
		nodes = append(nodes, o.Add("near"))
		listeners = append(listeners, serveHTTP(t, nodes[i], fmt.Sprint(i)))
	}
	return service.NewDialer(client), nodes, listeners
}

func TestBalanceAmongNearReplicas(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		serveHTTP(t, o.Add("far"), "far")
		d, _, _ := cluster(t, o)
		got := measure(t, d, 2*time.Second)
		t.Log(got)
		for _, name := range []string{"0", "1", "2"} {
			if got[name] < 25 || got[name] > 42 || got["far"] >= 1 {
				t.Fatalf("shares %v", got)
			}
		}
	})
}

func TestRollingRestartFailsNoRequest(t *testing.T) {
	for _, stop := range []string{"listener", "node"} {
		t.Run(stop, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
				d, nodes, listeners := cluster(t, o)
				l := startLoad(d, http.MethodPost)
				for i, n := range nodes {
					sleep(500 * time.Millisecond)
					began := time.Now()
					var err error
					if stop == "node" {
						err = n.Shutdown(t.Context())
					} else {
						err = listeners[i].Shutdown(t.Context())
					}
					if took := time.Since(began); err != nil || took > 2*time.Second {
						t.Errorf("Shutdown took %v: %v", took, err)
					}
					serveHTTP(t, o.Restart(n), fmt.Sprint("new", i))
				}
				sleep(time.Second)
				if got := shares(t, l.stop()); len(got) != 6 {
					t.Errorf("shares %v, want some for each old and new replica", got)
				}
			})
		})
	}
}

// A kill is as silent as packet loss, so one bound covers both.
func TestFailoverAfterKill(t *testing.T) {
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		t.Run(method, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
				d, nodes, _ := cluster(t, o)
				l := startLoad(d, method)
				sleep(500 * time.Millisecond)
				killed := time.Now()
				o.Kill(nodes[0])
				sleep(2 * time.Second)
				failed, slowest := 0, time.Duration(0)
				for _, r := range l.stop() {
					if r.err == nil {
						slowest = max(slowest, r.ended.Sub(r.began))
						continue
					}
					failed++
					if method == http.MethodGet || r.began.Sub(killed) > time.Second {
						t.Errorf("request %v after the kill: %v", r.began.Sub(killed), r.err)
					}
				}
				t.Logf("%d failed, the slowest of the others took %v", failed, slowest)
				if failed > 15 || slowest > time.Second { // About 9 are in flight at any time.
					t.Fail()
				}
			})
		})
	}
}

func TestFailoverToFarReplicaAndBack(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		d := service.NewDialer(o.Add("home"))
		serveHTTP(t, o.Add("far"), "far")
		near := o.Add("near")
		check := func(when, want string) {
			t.Helper()
			if got := measure(t, d, 200*time.Millisecond); len(got) != 1 || got[want] == 0 {
				t.Fatalf("%s: shares %v, want all for %s", when, got, want)
			}
		}
		check("at first", "far")
		serveHTTP(t, near, "near")
		sleep(time.Second)
		check("after a nearer replica has appeared", "near")

		l := startLoad(d, http.MethodGet)
		o.Partition(near)
		sleep(time.Second)
		check("in a partition", "far")
		for _, r := range l.stop() {
			if took := r.ended.Sub(r.began); r.err != nil || took > time.Second {
				t.Fatalf("request took %v: %v", took, r.err)
			}
		}
		o.Heal()
		sleep(time.Second)
		check("after the partition", "near")

		serveHTTP(t, o.Restart(near), "restarted")
		sleep(3 * time.Second)
		check("after a crash and a restart", "restarted")
	})
}

func TestSpillOver(t *testing.T) {
	refuse := service.Admit(func(context.Context, net.Conn) error { return errors.New("no") })
	for name, c := range map[string]struct {
		listen   []service.ListenOption
		dial     []service.DialOption
		min, max float64 // share of the near replica
	}{
		"SpillAt":  {dial: []service.DialOption{service.SpillAt(5)}, min: 87, max: 91}, // Far takes 5 calls per 45 ms.
		"MaxConns": {listen: []service.ListenOption{service.MaxConns(5)}, min: 1, max: 65},
		"Admit":    {listen: []service.ListenOption{refuse}},
		"Prefer":   {dial: []service.DialOption{service.Prefer("far")}},
		"Local":    {dial: []service.DialOption{service.LocalOnly("far")}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
				serveHTTP(t, o.Add("near"), "near", c.listen...)
				serveHTTP(t, o.Add("far"), "far")
				d := service.NewDialer(o.Add("home"), c.dial...)
				measure(t, d, 300*time.Millisecond)
				if got := measure(t, d, 500*time.Millisecond); got["near"] < c.min || got["near"] > c.max {
					t.Errorf("shares %v", got)
				}
			})
		})
	}
}

func TestReplicaThatRespondsUnavailableIsAvoided(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		var broken atomic.Bool
		go http.Serve(listen(t, o.Add("near")), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if broken.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			io.WriteString(w, "near+body")
		}))
		serveHTTP(t, o.Add("far"), "far")
		d := service.NewDialer(o.Add("home"))
		measure(t, d, 300*time.Millisecond)
		broken.Store(true)
		if got := measure(t, d, 2*time.Second); got["near"] > 5 {
			t.Errorf("while failing: shares %v", got)
		}
		broken.Store(false)
		sleep(5 * time.Second)
		if got := measure(t, d, 200*time.Millisecond); got["far"] > 0 {
			t.Errorf("after recovery: shares %v", got)
		}
	})
}

func TestOnlyPeersIgnoresImpostors(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		client, genuine := o.Add("home"), o.Add("far")
		for range 17 { // More than a lookup returns.
			serveHTTP(t, o.Add("home"), "impostor")
		}
		d := service.NewDialer(client, service.OnlyPeers(o.Host(genuine).ID()))
		if by, err := request(&http.Client{Transport: d.Transport()}, "GET"); err == nil {
			t.Fatalf("served by %s", by)
		}
		serveHTTP(t, genuine, "genuine")
		if got := measure(t, d, 100*time.Millisecond); len(got) != 1 || got["genuine"] == 0 {
			t.Errorf("shares %v", got)
		}
	})
}

func TestRequestThatCrashesHandlersIsNotRepeated(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		var calls atomic.Int32
		for range 5 {
			go http.Serve(listen(t, o.Add("near")), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				calls.Add(1)
				panic(http.ErrAbortHandler)
			}))
		}
		client := &http.Client{Transport: service.NewDialer(o.Add("home")).Transport()}
		for method, want := range map[string]int32{http.MethodPost: 1, http.MethodGet: 3} {
			_, err := request(client, method)
			if got := calls.Swap(0); err == nil || got != want {
				t.Errorf("%s: %d calls, want %d; error %v", method, got, want, err)
			}
		}
	})
}

func TestDialerReleasesUnusedService(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		server, client := o.Add("near"), o.Add("home")
		serveHTTP(t, server, "near")
		d := service.NewDialer(client)
		streams := func() (n int) {
			for _, c := range o.Host(client).Network().Conns() {
				n += len(c.GetStreams())
			}
			return n
		}
		for range 2 {
			measure(t, d, 10*time.Millisecond)
			sleep(time.Minute)
			before := streams()
			sleep(5 * time.Minute)
			if after := streams(); after != before-1 {
				t.Errorf("%d streams with the session, %d later", before, after)
			}
		}
	})
}
