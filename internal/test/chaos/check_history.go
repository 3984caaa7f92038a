package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// checkHistory checks the safety of registers, leaders and messages.
func (c *cluster) checkHistory() {
	for _, name := range registers {
		calls := slices.DeleteFunc(c.callsOf("read", "append"), func(r call) bool { return r.Key != name })
		if err := checkList(calls); err != nil {
			c.violation("register not linearizable", "%s: %v", name, err)
		}
	}
	if err := checkLeaders(c.eventsOf("led")); err != nil {
		c.violation("two leaders", "%v", err)
	}
	c.checkMessagesToOne()
	c.checkMessagesToAll()
	// A workload that never succeeds would satisfy every check.
	for _, op := range []string{"append", "set members", "merge", "put", "one", "all", "publish", "unpublish"} {
		if !slices.ContainsFunc(c.callsOf(op), call.ok) {
			c.violation("no progress", "no %s has succeeded", op)
		}
	}
}

// checkList checks that the calls on a register that holds a list of unique words are linearizable.
// The longest list fixes the order of all appends, so it suffices to compare that order with time.
func checkList(calls []call) error {
	seen := slices.DeleteFunc(slices.Clone(calls), func(r call) bool { return !r.ok() })
	if len(seen) == 0 {
		return nil
	}
	final := slices.MaxFunc(seen, func(a, b call) int { return len(a.result.Value) - len(b.result.Value) }).result.Value
	ends, end := make(map[string]int), 0 // the length of the list up to and including each word
	for word := range strings.FieldsSeq(final) {
		if ends[word+" "] != 0 {
			return fmt.Errorf("%s was appended twice", word)
		}
		end += len(word) + 1
		ends[word+" "] = end
	}
	for _, b := range calls {
		at := ends[b.Arg]
		switch {
		case b.ok() && !strings.HasPrefix(final, b.result.Value):
			return fmt.Errorf("%v: has seen another list", b)
		case b.Op == "append" && b.ok() && (at == 0 || at > len(b.result.Value)):
			return fmt.Errorf("%v: missing from its result", b)
		case at > 0 && !b.ok() && b.result.Class != unknown:
			return fmt.Errorf("%v: applied despite its error", b)
		}
		for _, a := range seen {
			before := len(a.result.Value)
			appliedEarlier := at > 0 && at <= before
			sawLess := b.ok() && len(b.result.Value) < before
			if a.to.Before(b.from) && (appliedEarlier || sawLess) {
				return fmt.Errorf("%v: ordered before an earlier call, %v", b, a)
			}
		}
	}
	return nil
}

// checkLeaders checks that each fencing token has one leader, who starts after the previous one has
// ended.
func checkLeaders(events []event) error {
	byFence := make(map[int64]event) // the last event of each leadership
	for _, e := range events {
		if other, ok := byFence[e.Number]; ok && (other.node != e.node || !other.From.Equal(e.From)) {
			return fmt.Errorf("nodes %d and %d have the token %d", other.node, e.node, e.Number)
		}
		byFence[e.Number] = e
	}
	if len(byFence) < 2 {
		return fmt.Errorf("only %d leaderships to compare", len(byFence))
	}
	var previous event
	for _, fence := range slices.Sorted(maps.Keys(byFence)) {
		e := byFence[fence]
		if previous.To.After(e.From) {
			return fmt.Errorf("node %d with token %d has led for %v after node %d began", previous.node, previous.Number, previous.To.Sub(e.From), e.node)
		}
		previous = e
	}
	return nil
}

// deliveries returns the events of an application by message.
func (c *cluster) deliveries(app string) map[string][]event {
	all := make(map[string][]event)
	for _, e := range c.eventsOf(app) {
		all[e.Value] = append(all[e.Value], e)
	}
	return all
}

func (c *cluster) checkMessagesToOne() {
	delivered := c.deliveries("one")
	for _, m := range c.callsOf("one") {
		switch got := delivered[m.Arg]; {
		case len(got) > 1:
			c.violation("message delivered twice", "%v", m)
		case m.ok() && (len(got) == 0 || got[0].node != m.result.Nodes[0]):
			c.violation("reply from another server", "%v", m)
		case !m.ok() && m.result.Class != unknown && len(got) > 0:
			c.violation("message delivered despite its error", "%v", m)
		}
	}
}

func (c *cluster) checkMessagesToAll() {
	delivered := c.deliveries("all")
	for _, m := range c.callsOf("all") {
		got := make(map[int]event)
		for _, e := range delivered[m.Arg] {
			if _, ok := got[e.node]; ok {
				c.violation("message delivered twice", "%v: at node %d", m, e.node)
			}
			got[e.node] = e
		}
		if m.result.Handled > len(got) {
			c.violation("report counts too many", "%v: %d handled, %d delivered", m, m.result.Handled, len(got))
		}
		for node := range c.created {
			if _, ok := got[node]; ok || !m.ok() || !c.present(node, m.span) {
				continue
			}
			if m.result.Failed > 0 && c.stoppedInGap(node, m) {
				c.count("all: reported a subscriber that stopped while it waited for a gap")
			} else if c.faultFree(m.span) {
				c.violation("subscriber missed", "%v: node %d", m, node)
			} else if m.result.Failed == 0 {
				c.count("all: missed a subscriber that was unknown to the roots after an outage")
			}
		}
	}
}

// stoppedInGap reports whether a subscriber has stopped while m may have waited there for a message
// that its sender held before a restart.
func (c *cluster) stoppedInGap(node int, m call) bool {
	held, gap := span{m.from.Add(-tapestry.DefaultRepairTime), m.from}, span{m.from, m.to.Add(gapTimeout)}
	restarts := c.absences[m.node][1:]
	return slices.ContainsFunc(restarts, held.overlaps) && !c.present(node, gap)
}

// gapTimeout is fanout.GapTimeout. The harness is also built with the latest release, so it imports
// only documented packages.
const gapTimeout = 10 * time.Second
