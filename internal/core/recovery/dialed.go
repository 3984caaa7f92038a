package recovery

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A program that names no seeds connects to a bootstrap peer itself. That peer has no contacts
// after a restart, so the node searches for it as for a seed, even if it has stopped on purpose.
// Unlike a seed, it is no evidence of an overlay, and its loss is not reported.

// maxDialed bounds these contacts. A program dials its bootstrap peers first, so no later peer
// displaces the first keptDialed while they are searched for.
const maxDialed, keptDialed = 8, 4

// OnDialed reports that the program has connected to a node. It reports whether that has become a
// contact. It can only displace one that is down.
func (m *Machine) OnDialed(id idspace.ID) bool {
	if c := m.contacts.find(id); c != nil && c.is(seed|dialed) {
		return false
	}
	if all := m.contacts.of(dialed); len(all) == maxDialed {
		victim := all[keptDialed:].first((*contact).isDown)
		if victim == nil {
			return false
		}
		victim.forgetDialed()
	}
	m.contacts.add(id, dialed).status = Up
	return true
}

// distrustTTL is how long after a refusal further ones by unknown peers cause no doubt. A program
// may dial such peers all the time, for its other protocols.
const distrustTTL = time.Minute

// OnDialRefused is like OnDialed for a peer that has closed the connection before it has listed its
// protocols. Only a node without neighbors searches for it, and may be in doubt meanwhile.
func (m *Machine) OnDialRefused(now mono.Time, id idspace.ID) bool {
	m.now = now
	if m.links > 0 || !m.OnDialed(id) {
		return false
	}
	c := m.contacts.find(id)
	_, isNode := m.peers.Role(id)
	c.status, c.unidentified = Silent, !isNode
	if j := &m.joiner; now >= j.distrustUntil || isNode {
		j.metUntil = max(j.metUntil, now.Add(silentWait))
	}
	m.joiner.distrustUntil = now.Add(distrustTTL)
	m.search.begin(c, expected)
	return true
}

func (c *contact) forgetDialed() {
	if c.is(dialed) && !c.is(seed|router) && c.outlook == expected {
		c.loss = loss{}
	}
	c.kinds &^= dialed
}
