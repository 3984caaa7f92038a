package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// checkFinalState waits until the overlay is connected, and then until it serves everything that
// has been acknowledged.
func (c *cluster) checkFinalState(when string) error {
	if err := c.awaitConnected(); err != nil {
		return fmt.Errorf("%s: %w", when, err)
	}
	began := time.Now()
	for _, check := range []func() error{c.checkSets, c.checkCounter, c.checkRecords, c.checkObjects, c.checkAvailable} {
		if err := eventually(check); err != nil {
			c.violation("acknowledged data lost", "%s: %v", when, err)
		}
	}
	c.logf("%s: checked in %v", when, time.Since(began).Round(time.Second))
	return nil
}

// elements decodes a set.
func elements(value string) map[string]bool {
	var counts map[string]int
	_ = json.Unmarshal([]byte(value), &counts) // An undecodable set is empty, which its checks report.
	set := make(map[string]bool)
	for element := range counts {
		set[element] = true
	}
	return set
}

// checkSets checks that all nodes read the same sets, with all acknowledged elements.
func (c *cluster) checkSets() error {
	added := make(map[string][]string)
	for _, w := range c.callsOf("merge") {
		if w.ok() && w.Arg != "" {
			added[w.Key] = append(added[w.Key], w.Arg)
		}
	}
	for key, want := range added {
		var first map[string]bool
		for i, node := range c.members() {
			r := c.call(request{Op: "merge", Key: key}, node)
			got := elements(r.result.Value)
			if j := slices.IndexFunc(want, func(element string) bool { return !got[element] }); j >= 0 {
				return fmt.Errorf("%v: lacks %s", r, want[j])
			}
			if i > 0 && !maps.Equal(got, first) {
				return fmt.Errorf("%v: differs from another node's value", r)
			}
			first = got
		}
	}
	return nil
}

// checkCounter checks that each acknowledged addition counts once, and any other at most once.
func (c *cluster) checkCounter() error {
	var least, most int64
	for _, w := range c.callsOf("count") {
		if w.Arg != "" && w.ok() {
			least++
		}
		if w.Arg != "" && w.result.Class != rejected {
			most++
		}
	}
	for _, node := range c.members() {
		if r := c.call(request{Op: "count", Key: counter}, node); !r.ok() || r.result.Number < least || r.result.Number > most {
			return fmt.Errorf("%v: total %d, want %d to %d", r, r.result.Number, least, most)
		}
	}
	return nil
}

func (c *cluster) checkRecords() error {
	for _, w := range c.callsOf("put") {
		if !w.ok() {
			continue
		}
		if r := c.call(request{Op: "get", Key: w.Key}); !r.ok() {
			return errors.New(r.String())
		}
	}
	return nil
}

// checkObjects checks that an object is found if it was last published, and not if it was last
// withdrawn.
func (c *cluster) checkObjects() error {
	last := make(map[string]call)
	for _, w := range c.callsOf("publish", "unpublish") {
		last[w.Key] = w
	}
	for key, w := range last {
		// Pointers to a server that has lost its disk remain until they expire.
		if !w.ok() || c.erased[w.node].After(w.from) {
			continue
		}
		if r := c.call(request{Op: "locate", Key: key}); r.ok() != (w.Op == "publish") {
			return fmt.Errorf("%v; after %v", r, w)
		}
	}
	return nil
}

// checkAvailable reads the registers. checkHistory judges the values.
func (c *cluster) checkAvailable() error {
	for _, name := range allRegisters {
		for _, node := range c.members() {
			if r := c.call(request{Op: "read", Key: name}, node); !r.ok() {
				return errors.New(r.String())
			}
		}
	}
	return nil
}
