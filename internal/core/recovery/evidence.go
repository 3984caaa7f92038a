package recovery

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// This file reports facts to package absence, which decides what they mean for a lookup.

// Standing describes how the node has come into its overlay. It is current after every event.
func (m *Machine) Standing() absence.Standing {
	metUntil := m.joiner.metUntil
	for _, c := range m.contacts {
		metUntil = max(metUntil, c.metUntil)
	}
	return absence.Standing{
		Interim: m.IsCutOff(), InterimAt: m.outage.cutOffAt,
		Dialing: len(m.restart.missing) > 0, DialingAt: m.restart.missingAt,
		NoSeed: m.seeds.noneReached(), NewSeed: m.seeds.isNewSeed, Standalone: m.isStandalone(),
		Meeting: slices.ContainsFunc(m.contacts, m.joiner.isOutsider), MetUntil: metUntil,
	}
}

// noneReached reports whether a node that has joined has seeds that it has yet to reach. A seed or
// a former member needs no other seed to know its overlay, unless it has met no member at all.
func (l *seedList) noneReached() bool {
	switch {
	case !l.joined:
		return false
	case l.isWaitingAlone():
		return true
	case l.unreachedSince == 0:
		return false
	}
	n := l.census(nil)
	return n.openSeeds > 0 && n.respondingSeeds == 0 && !n.listsSelf && n.formerNeighbors == 0
}

// reportRefusals tells the core which hosts of saved neighbors refuse connections.
func (s *state) reportRefusals() {
	for _, c := range s.contacts {
		if c.is(savedNeighbor) && c.status == Closed && !c.refusalReported {
			c.refusalReported = true
			s.reportFate(c, env.FateRefused)
		}
	}
}

func (s *state) reportFate(c *contact, f env.Fate) { s.do(Tell{&env.PeerFate{Peer: c.id, Fate: f}}) }
