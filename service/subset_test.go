package service_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func TestManyReplicas(t *testing.T) { testManyReplicas(t, 22) }

func testManyReplicas(t *testing.T, replicas int) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		for i := range replicas {
			go handleConns(listen(t, o.Add("far")), writeName(fmt.Sprint(i)))
		}
		d := warmDialer(t, o)
		sleep(4 * time.Second)
		if n := len(viewOf(t, d)); n != replicas {
			t.Errorf("a client has measured %d of %d far replicas", n, replicas)
		}
		sleep(2 * time.Minute)
		if n := len(viewOf(t, d)); n != 16 {
			t.Errorf("an idle client has %d sessions", n)
		}
		usesAll := func(when string) {
			if got := tally(20*replicas, readName(t, d)); len(got) != replicas {
				t.Errorf("%s, %d of %d equal replicas got calls", when, len(got), replicas)
			}
		}
		usesAll("at first")

		near := listen(t, o.Add("near"))
		go handleConns(near, writeName("near"))
		fresh := warmDialer(t, o)
		sleep(time.Duration(replicas) * time.Second / 32) // the rate of its probeSpares
		for name, d := range map[string]*service.Dialer{"old": d, "new": fresh} {
			if got := tally(10, readName(t, d)); got["near"] != 10 {
				t.Errorf("%s client: calls %v", name, got)
			}
		}
		sleep(2 * time.Minute)
		tally(10, readName(t, d))
		if n := len(viewOf(t, d)); n != 16 {
			t.Errorf("a client of one replica keeps %d sessions", n)
		}
		near.Close()
		sleep(time.Second)
		usesAll("without the nearest")
	})
}

func TestFirstDialDoesNotWaitForRoots(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		const far = 200 * time.Millisecond
		o.SetRTT("home", "far", far)
		for range 8 {
			o.Add("far")
		}
		client := o.Add("home")
		go echo(listen(t, o.Add("home")))
		sleep(10 * time.Second)
		began := time.Now()
		dial(t, service.NewDialer(client))
		if took := time.Since(began); took >= far/2 {
			t.Errorf("the first dial took %v", took)
		}
	})
}
