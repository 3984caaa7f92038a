package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
)

// Without lists node features to disable, to measure what each contributes:
//   - awareness, confirmations, telling: the three parts of Lifeguard in the failure detector;
//   - helpers: indirect probes of an unresponsive neighbor;
//   - stalls: a node's detection of its own stalls;
//   - copies: copies of pointers at successors and backups;
//   - walks: iterative lookups after a lookup has found nothing;
//   - surveys: placement audits;
//   - straight: the direct fallback for messages that may have been dropped;
//   - drawn: sampled peers;
//   - near: the near nodes of objects;
//   - doors: relay neighbors;
//   - proximity: proximity neighbor selection, which prefers nearby nodes in the neighbor map.
type Without []string

// parts maps each feature name to the function that disables it.
var parts = map[string]func(*node.Config){
	"awareness":     func(c *node.Config) { c.Heartbeat.Awareness = -1 },
	"confirmations": func(c *node.Config) { c.Heartbeat.Confirmations = -1 },
	"telling":       func(c *node.Config) { c.Heartbeat.Untold = true },
	"helpers":       func(c *node.Config) { c.Heartbeat.Helpers = -1 },
	"copies":        func(c *node.Config) { c.Placement.NoCopies = true },
	"doors":         func(c *node.Config) { c.Placement.NoRelays = true },
	"near":          func(c *node.Config) { c.Routing.Alone = true },
	"walks":         func(c *node.Config) { c.Locate.Trusting = true },
	"surveys":       func(c *node.Config) { c.Publish.Trusting = true },
	"drawn":         func(c *node.Config) { c.Membership.NoSampledPeers = true },
	"proximity":     func(c *node.Config) { c.Membership.NoProximity = true },
	"straight":      func(c *node.Config) { c.Messages.Trusting = true },
	"stalls":        func(c *node.Config) { c.Heartbeat.Asleep = -1 },
}

// Set reads names separated by commas.
func (w *Without) Set(text string) error {
	for name := range strings.SplitSeq(text, ",") {
		if parts[name] == nil {
			return fmt.Errorf("%q: want some of %s", name, strings.Join(slices.Sorted(maps.Keys(parts)), ", "))
		}
		*w = append(*w, name)
	}
	return nil
}

// String returns the text that Set reads.
func (w *Without) String() string { return strings.Join(*w, ",") }

// Type names the flag's argument.
func (*Without) Type() string { return "PARTS" }

func (w Without) apply(c *node.Config) {
	for _, name := range w {
		parts[name](c)
	}
}
