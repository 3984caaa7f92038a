package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestHostileNodesCannotCorruptState runs each kind of malicious node against a small overlay. How
// many requests succeed depends on the seed (see hostile_long_test.go), but every node must keep
// its state within bounds and its tables consistent.
func TestHostileNodesCannotCorruptState(t *testing.T) {
	t.Parallel()
	for name, attack := range map[string]func(*Config){
		"deny and drop": func(c *Config) { c.Deny, c.DropObjects = 0.1, 0.1 },
		"collude":       func(c *Config) { c.Hostile = Hostile{0.25, hostile.All} },
		"batches":       func(c *Config) { c.Hostile, c.Batch, c.Servers = Hostile{0.25, hostile.All}, 20, 5 },
	} {
		t.Run(name, func(t *testing.T) {
			c := small(sizetest.Of(40, 40, 200))
			c.Fast, c.Check, c.Objects, c.Replicas, c.LookupEvery, c.JoinEvery = true, true, 100, 1, 0, 4*time.Second
			attack(&c)
			r := prepared(t, c)
			out, err := r.play()
			if err != nil {
				t.Fatal(err)
			}
			if out.Oracles[bounded] > 0 || out.Locates.FoundRatio == 0 {
				t.Errorf("violations %v, locates %+v", out.Oracles, out.Locates)
			}
			for _, m := range r.people.active {
				if err := m.host.Node().Check(); err != nil {
					t.Errorf("%v: %v", m.host, err)
				}
			}
		})
	}
}
