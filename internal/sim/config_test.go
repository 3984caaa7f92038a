package sim

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
)

func TestValidateRejectsEventsAfterEnd(t *testing.T) {
	t.Parallel()
	end := Default().Duration
	for flag, at := range map[string]func(*Config, time.Duration){
		"--kill 0.2@1m0s: ":           func(c *Config, at time.Duration) { c.Kill = Moments{{0.2, at}} },
		"--leave 0.2@1m0s: ":          func(c *Config, at time.Duration) { c.Leave = Moments{{0.1, 0}, {0.2, at}} },
		"--join 0.2@1m0s: ":           func(c *Config, at time.Duration) { c.Join = Moments{{0.2, at}} },
		"--partition 0.2@1m0s-2m0s: ": func(c *Config, at time.Duration) { c.Partition = Spans{{0.2, at, 2 * end}} },
		"--one-way 0.2@1m0s-2m0s: ":   func(c *Config, at time.Duration) { c.OneWay = Spans{{0.2, at, 2 * end}} },
		"--surge 2@1m0s-2m0s: ":       func(c *Config, at time.Duration) { c.Surge = Surges{{2, at, 2 * end}} },
	} {
		c := Default()
		at(&c, end)
		if c.Validate() == nil || !strings.HasPrefix(c.Validate().Error(), flag) {
			t.Errorf("%v, want %s", c.Validate(), flag)
		}
		at(&c, end-1)
		if c.Validate() != nil {
			t.Errorf("%s: %v", flag, c.Validate())
		}
	}
}

func TestValidateRejectsTooManyObjects(t *testing.T) {
	t.Parallel()
	for objects, ok := range map[int]bool{0: true, maxPublished / 4: true, 10_000_000: false, math.MaxInt: false} {
		c := Default()
		c.Objects, c.Replicas = objects, 4
		if err := c.Validate(); (err == nil) != ok || (!ok && !strings.Contains(err.Error(), "at most 1000000 replicas")) {
			t.Errorf("%d objects: %v", objects, err)
		}
	}
}

// --hostile cannot be combined with --deny, because the denying nodes would silently behave
// honestly.
func TestValidateRejectsMixedAttacks(t *testing.T) {
	t.Parallel()
	c := Default()
	c.Hostile = Hostile{0.1, hostile.Drop}
	if err := c.Validate(); err != nil {
		t.Error(err)
	}
	c.Deny = 0.1
	if c.Validate() == nil {
		t.Error("--deny is ignored")
	}
}
