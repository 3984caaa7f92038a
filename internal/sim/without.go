package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
)

// Without names parts of a node to switch off, to measure what each contributes:
//
//   - awareness, confirmations, telling: the three parts of Lifeguard in the failure detector;
//   - helpers: other nodes are asked whether they reach a silent neighbor;
//   - stalls: a node notices when it has not run;
//   - copies: copies of pointers at heirs and backups;
//   - walks: a search that has found nothing goes on from node to node;
//   - surveys: a server looks whether its pointers are at their roots;
//   - straight: messages go straight to their node where others may have dropped them;
//   - drawn: nodes remembered by identifier alone;
//   - near: the near nodes of objects;
//   - doors: a server names neighbors through which it can be reached.
type Without []string

// parts says how to switch off each part.
var parts = map[string]func(*node.Config){
	"awareness":     func(c *node.Config) { c.Heartbeat.Awareness = -1 },
	"confirmations": func(c *node.Config) { c.Heartbeat.Confirmations = -1 },
	"telling":       func(c *node.Config) { c.Heartbeat.Untold = true },
	"helpers":       func(c *node.Config) { c.Heartbeat.Helpers = -1 },
	"caching":       func(*node.Config) {}, // no longer does anything, but older scenarios name it
	"copies":        func(c *node.Config) { c.Placement.NoCopies = true },
	"doors":         func(c *node.Config) { c.Placement.NoDoors = true },
	"near":          func(c *node.Config) { c.Routing.Alone = true },
	"walks":         func(c *node.Config) { c.Locate.Trusting = true },
	"surveys":       func(c *node.Config) { c.Publish.Trusting = true },
	"drawn":         func(c *node.Config) { c.Membership.NoDrawn = true },
	"straight":      func(c *node.Config) { c.Messages.Trusting = true },
	"stalls":        func(c *node.Config) { c.Heartbeat.Asleep = -1 },
}

// Set reads names separated by commas.
func (w *Without) Set(text string) error {
	for _, name := range strings.Split(text, ",") {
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
