package tunnel

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestUnusedDialersExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := nodetest.Settled(t, 1)[0]
		node.Close() // A day then passes without work.
		node.Host().Close()
		c := dialerCache{node: node, entries: map[string]*cachedDialer{}}
		defer c.close()
		busy, idle := c.acquire(ConnectSpec{Name: "busy"}), c.acquire(ConnectSpec{Name: "idle"})
		idle.keep()
		idle.release()
		time.Sleep(dialerTTL)
		for _, want := range []*cachedDialer{idle, nil} {
			c.acquire(ConnectSpec{Name: "new"}).release()
			if c.entries[busy.key] != busy || c.entries[idle.key] != want {
				t.Errorf("after %v: %v", time.Since(idle.released), c.entries)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestLabelsAreBounded(t *testing.T) {
	s := newMetrics(nil).piped
	for range 2 {
		for i := range maxLabels {
			if name := fmt.Sprint(i); s.label(name) != name {
				t.Fatalf("name %d has no label", i)
			}
		}
		if got := s.label("further"); got != "*" {
			t.Errorf("label beyond the limit: %q", got)
		}
	}
}
