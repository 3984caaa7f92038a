package recovery

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// This file handles a locked overlay, which decides who belongs to it.

// SetUnlisted reports whether the node has yet to be admitted. Until then it founds no overlay,
// which no other node would join.
func (m *Machine) SetUnlisted(unlisted bool) { m.unlisted = unlisted }

// IsUnlisted returns what SetUnlisted has reported.
func (m *Machine) IsUnlisted() bool { return m.unlisted }

// forgetRemoved ends all interest in the nodes that the overlay has removed. The addresses of such
// a seed are retired: a node tries them only while it lacks neighbors, because a new host may have
// replaced the only reachable one.
func (l *seedList) forgetRemoved() {
	for _, c := range slices.Clone(l.contacts) {
		if c.anonymous || c.id == l.cfg.Self || (c.kinds == 0 && !c.isLost()) || !l.peers.IsRemoved(c.id) {
			continue
		}
		l.reportFate(c, env.FateRemoved)
		listed := c.listed
		c.kinds, c.listing, c.loss, c.problem = 0, listing{}, loss{}, ""
		l.retire(listed)
	}
}

func (l *seedList) retire(addresses []Address) {
	for _, a := range addresses {
		if c := l.addAddress(a); c.anonymous && !c.retired {
			c.retired, c.unnamed, c.status = true, false, Closed
		}
	}
}
