package recovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A standalone node never waits for an overlay: without a contact, it founds one of its own. Any
// peer that its host connects to later may then lead to another overlay.
//
// A node that is still alone leaves its overlay and joins through that peer. A merge would keep the
// whole other overlay from reporting objects as absent, each time that a program starts. A node
// that has neighbors probes the peer instead, and the core merges the overlays if there are two.

const (
	// probeDelay is how long a node with neighbors waits before it probes a peer. In that time, a
	// peer that is alone asks to join, and one that has dialed for the overlay sends its record.
	probeDelay = 3 * time.Second
	// probeGap is the time between two such probes. The core follows only the latest.
	probeGap = time.Second
	// helloDelay is how long a node that is alone waits for a request from a peer that has sent its
	// record. That peer may first test its reachability.
	helloDelay = 3 * time.Second
	// maxMeeting covers the probes of all visitors.
	maxMeeting = probeDelay + (maxVisitors+1)*probeGap
	// smallOverlay is the size of a leaf set. A member with fewer neighbors has all other members.
	smallOverlay = 16
)

// meetings is the part of a joiner's state that concerns the peers of a standalone node.
type meetings struct {
	lostNeighbor bool      // one has failed since the node joined, so it may be in a partition
	rejoinAt     mono.Time // the end of the backoff after a rejoin that has left the node alone
	rejoins      int       // consecutive ones
	probeAt      mono.Time
	joinedAt     mono.Time // for the first time
	mergedAt     mono.Time // see pollMerge
	metUntil     mono.Time // see absence.Standing
}

func (m *meetings) onLost(l Loss) { m.lostNeighbor = m.lostNeighbor || l.Failed }

// mayRejoin reports whether the node would leave its overlay for that of a peer.
func (j *joiner) mayRejoin() bool {
	alone := j.joined && j.role == Member && j.links == 0 && !j.lostNeighbor
	return j.isStandalone() && alone && !j.frozen && j.now >= j.rejoinAt
}

// isOutsider reports whether a peer is probably a member of another overlay, as when programs start
// together. Any stranger can look like one, so a peer counts only if the program has dialed it, or
// while the node is new.
func (j *joiner) isOutsider(c *contact) bool {
	if !j.isStandalone() || !j.joined || j.role != Member || j.members >= smallOverlay || c.isDown() {
		return false
	}
	role, _ := j.peers.Role(c.id)
	isExpected := c.is(dialed) || j.now.Sub(j.joinedAt) < absence.FoundingTime
	mayBelong := !j.cfg.Private || j.peers.Admitted(c.id)
	return isExpected && mayBelong && role == Member && !slices.Contains(j.peers.Neighbors(), c.id)
}

// isMeeting reports whether the probe of an outsider is due, or has yet to take effect.
func (j *joiner) isMeeting() bool { return slices.ContainsFunc(j.contacts, j.isMeetingWith) }

// isMeetingWith holds for at most maxMeeting, whatever the peer does.
func (j *joiner) isMeetingWith(c *contact) bool {
	isProbed := c.outsider && (c.connecting || j.now < c.checkedAt.Add(probeGap))
	return (c.is(visitor) || isProbed) && (c.meetUntil == 0 || j.now < c.meetUntil) && j.isOutsider(c)
}

// onNeighbor notices that an outsider has become a neighbor without a join.
func (j *joiner) onNeighbor(c *contact) {
	if c.outsider && (c.connecting || j.now.Sub(c.checkedAt) < absence.MoveTime) {
		j.metUntil = j.now.Add(absence.MoveTime)
	}
	c.outsider = false
}

// rejoinWait returns how long the node stays out of its own overlay for peers that are connected.
// Any stranger can be one, so it waits longer only for those that it has admitted.
func (j *joiner) rejoinWait() time.Duration {
	if j.contacts.of(visitor).count(func(c *contact) bool { return c.greeted }) == 0 {
		return silentWait
	}
	return min(changeBackoff(j.rejoins), respondingWait)
}

// IsSettling reports whether a standalone node is about to enter another overlay, or to change its
// role. A call should wait for that.
func (m *Machine) IsSettling() bool {
	j := &m.joiner
	if !m.isStandalone() {
		return false
	}
	return j.change.away || j.change.rejoin || (j.mayRejoin() && len(m.contacts.of(visitor)) > 0) || j.now < j.mergedAt
}

// pollMerge makes the calls of a lone node wait for its merge with an admitted outsider. It would
// otherwise acknowledge values that the outsider's overlay reports as absent.
func (j *joiner) pollMerge() {
	for _, c := range j.contacts {
		if c.meetUntil == 0 && j.isMeetingWith(c) {
			c.meetUntil = j.now.Add(maxMeeting)
		}
		j.wakeAt(c.meetUntil)
	}
	awaits := func(c *contact) bool { return j.isMeetingWith(c) && j.peers.Admitted(c.id) }
	if j.links == 0 && !j.change.active && slices.ContainsFunc(j.contacts, awaits) {
		j.mergedAt = j.now.Add(absence.HandOverTime)
	}
	j.wakeAt(j.mergedAt)
}

// OnProtocol reports whether the host of a node speaks the overlay's protocol.
func (m *Machine) OnProtocol(id idspace.ID, speaks bool) {
	c := m.contacts.find(id)
	if c == nil {
		return
	}
	c.foreign = !speaks
	if _, wasNode := m.peers.Role(id); !speaks && !wasNode {
		c.forgetDialed()
	}
}

// HasOnlyForeignSeeds reports whether a seed's host lacks the overlay's protocol, and no other
// contact is left to try. That lasts until a program is replaced, so no call should wait for it.
func (m *Machine) HasOnlyForeignSeeds() bool {
	foreign := m.contacts.count(func(c *contact) bool { return c.foreign && c.is(seed) })
	open := m.contacts.count(func(c *contact) bool { // A dialed peer that is worth a try is a visitor too.
		return c.kinds&^dialed != 0 && !c.foreign && !c.isDown() && c.id != m.cfg.Self
	})
	return foreign > 0 && open == 0 && !m.seeds.isListing()
}

// IsLooking reports whether a seed or a peer may be about to give the node its first neighbor.
func (m *Machine) IsLooking() bool {
	connecting := m.contacts.count(func(c *contact) bool { return c.connecting })
	return m.joining || connecting > 0 || m.IsSettling() || m.seeds.isListing()
}

// pollVisitors handles the peers that have connected since a standalone node has joined.
func (j *joiner) pollVisitors() {
	for _, c := range j.contacts {
		if c.outsider {
			j.wakeAt(c.checkedAt.Add(probeGap)) // isMeeting changes then.
		}
	}
	for _, c := range j.contacts.of(visitor) {
		switch {
		case c.isDown() || (j.links > 0 && j.peers.Admitted(c.id) && !j.isOutsider(c)):
			c.kinds &^= visitor
		case !j.dueOrWake(c.usableAt):
		case j.mayRejoin():
			j.change = change{active: true, away: true, rejoin: true, from: Member, to: Member}
			j.start(Leave{})
			return
		case j.dueOrWake(j.probeAt):
			j.probeAt = j.now.Add(probeGap)
			c.kinds, c.outsider = c.kinds&^visitor, j.isOutsider(c)
			j.connect(j.addGuess(c.id))
		}
	}
}

// reviewVisitors decides which visitors a standalone node that has just joined has yet to meet.
func (j *joiner) reviewVisitors() {
	elected := j.links == 0 && len(j.attempt.given.IDs) > 0
	j.joinedAt, j.mergedAt = cmp.Or(j.joinedAt, j.now), 0
	switch j.lostNeighbor = false; {
	case j.links > 0:
		j.rejoins, j.rejoinAt = 0, 0
	case elected || j.change.rejoin:
		j.rejoinAt = j.now.Add(changeBackoff(j.rejoins))
		j.rejoins++
	}
	for _, c := range j.contacts.of(visitor) {
		switch {
		case slices.Contains(j.peers.Neighbors(), c.id) || (c.isAsking(j.now) && j.links == 0):
			c.kinds &^= visitor
		case !j.mayRejoin():
			c.usableAt = j.now.Add(probeDelay)
		}
	}
}
