package service_test

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// During its outage, the client's node finds no replicas. Afterwards, the paths heal one by one.
func TestConnsSurviveOutageOfClient(t *testing.T) {
	for _, replicas := range []int{1, 2, 8} {
		for _, outage := range []time.Duration{3 * time.Second, 4 * time.Second, 8 * time.Second} {
			t.Run(fmt.Sprintf("%d replicas, %v", replicas, outage), func(t *testing.T) {
				bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
					var servers []*tapestry.Node
					for i := range replicas {
						servers = append(servers, o.Add("near"))
						go echo(listen(t, servers[i]))
					}
					client := o.Add("home")
					d := service.NewDialer(client)
					var conns []net.Conn
					for range 16 {
						conns = append(conns, dial(t, d))
						sleep(100 * time.Millisecond)
					}
					o.Partition(client)
					for range outage / time.Second {
						go d.DialContext(t.Context(), "tcp", "weather") // Lookups speed up failure detection.
						sleep(time.Second)
					}
					o.Partition(client, servers[0])
					sleep(time.Second)
					o.Heal()
					sleep(5 * time.Second)
					for i, c := range conns {
						if err := exchange(c, []byte("hello")); err != nil {
							t.Fatalf("connection %d: %v", i, err)
						}
					}
				})
			})
		}
	}
}

// A client that reaches another replica resets its connections as soon as the overlay has dropped
// the crashed one.
func TestConnEndsWhenCrashIsConfirmed(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		near := o.Add("near")
		go echo(listen(t, near))
		go echo(listen(t, o.Add("far")))
		d := service.NewDialer(o.Add("home"), service.Prefer("near"))
		c := dial(t, d)
		sleep(time.Second)
		o.Kill(near)
		began := time.Now()
		err := exchange(c, []byte("hello"))
		if took := time.Since(began); err == nil || took >= 10*time.Second {
			t.Errorf("error %v after %v, want one before the session's timeout", err, took)
		}
	})
}
