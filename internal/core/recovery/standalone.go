package recovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A standalone node never waits for an overlay: without a contact, it founds one of its own. Any
// peer that its host connects to later may then lead to another overlay.
//
// A node that is still alone leaves its overlay and joins through that peer. A merge would keep the
// whole other overlay from reporting objects as absent, each time that a program starts. A node
// that has neighbors probes the peer instead, and the core merges the overlays if there are two.
//
// A lone node joins at once if it has dialed. Otherwise a node first sends a hello, to which the
// peer replies when it is settled. So of two lone nodes only one moves, and none is probed.

const (
	// HelloTimeout is how long a node waits for the reply to a hello.
	HelloTimeout = 3 * time.Second
	// smallOverlay is the size of a leaf set. A member with fewer neighbors has all other members.
	smallOverlay = 16
)

// meetings is the part of a joiner's state that concerns the peers of a standalone node.
type meetings struct {
	lostNeighbor bool      // one has failed since the node joined, so it may be in a partition
	rejoinAt     mono.Time // the end of the backoff after a rejoin that has left the node alone
	rejoins      int       // consecutive ones
	joinedAt     mono.Time // for the first time
	metUntil     mono.Time // see absence.Standing

	distrustUntil mono.Time // see distrustTTL
}

// A visit is the state of a contact of the kind visitor.
type visit struct {
	chosen   bool      // the program has dialed it, or the node joins through it
	outsider bool      // it has been one; see isOutsider
	replies  bool      // see Connection.Replies
	helloAt  mono.Time // when the node sent it a hello, or 0
}

// mayRejoin reports whether the node would leave its overlay for that of a peer.
func (j *joiner) mayRejoin() bool {
	alone := j.joined && j.role == Member && j.links == 0 && !j.lostNeighbor
	isAsking := func(c *contact) bool { return c.isAsking(j.now) }
	return j.isStandalone() && alone && !j.frozen && j.now >= j.rejoinAt && j.contacts.first(isAsking) == nil
}

// IsSettled reports whether the node is in an overlay that it would not leave for that of a peer.
func (m *Machine) IsSettled() bool {
	return m.joined && !m.joiner.change.active && !m.joiner.mayRejoin()
}

// isOutsider reports whether c is a visitor that is probably in another overlay. Any stranger can
// look like one, so a peer counts only if the program has dialed it, or while the node is new.
func (j *joiner) isOutsider(c *contact) bool {
	if !c.is(visitor) || !j.isStandalone() || !j.joined || j.role == Interim || j.members >= smallOverlay || c.isDown() {
		return false
	}
	role, _ := j.peers.Role(c.id)
	isExpected := j.now.Sub(j.joinedAt) < absence.FoundingTime && (!j.cfg.Private || j.peers.Admitted(c.id))
	if j.role == Client { // It has a second router in a moment, if its overlay has a second member.
		return c.chosen && j.members == 1 && role == Member && !j.isNeighbor(c.id)
	}
	return (c.chosen || isExpected) && role == Member && !j.isNeighbor(c.id)
}

// withoutStrangers removes the visitors that a private node has yet to admit, if it can join
// through a member. The core tries the newest contact first, and loses seconds on each that lacks
// the secret.
func (j *joiner) withoutStrangers(all contacts) contacts {
	isMember := func(c *contact) bool {
		role, _ := j.peers.Role(c.id)
		return c.status == Up && role == Member && j.peers.Admitted(c.id) && !c.isAsking(j.now)
	}
	if !j.isStandalone() || !j.cfg.Private || all.first(isMember) == nil {
		return all
	}
	return slices.DeleteFunc(all, func(c *contact) bool { return c.kinds&^dialed == visitor && !j.peers.Admitted(c.id) })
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
	return m.isStandalone() && (j.change.away || j.change.rejoin || (j.mayRejoin() && len(m.contacts.of(visitor)) > 0))
}

// OnHelloReply ends a Hello to a peer that is settled, or that does not admit this node.
func (m *Machine) OnHelloReply(now mono.Time, id idspace.ID, admits bool) {
	if c := m.contacts.find(id); c != nil && admits {
		c.usableAt = now
	} else if c != nil {
		c.kinds &^= visitor
	}
}

// OnProtocol reports whether the host of a node speaks the overlay's protocol.
func (m *Machine) OnProtocol(id idspace.ID, speaks bool) {
	c := m.contacts.find(id)
	if c == nil {
		return
	}
	c.foreign, c.unidentified = !speaks, false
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
	return m.joining || m.contacts.connecting() > 0 || m.IsSettling() || m.seeds.isListing()
}

// pollVisitors handles the peers that have connected to a standalone node that has joined.
func (j *joiner) pollVisitors() {
	for _, c := range j.contacts.of(visitor) {
		isOutsider := j.isOutsider(c)
		c.outsider = c.outsider || isOutsider
		switch {
		case isOutsider && j.role == Client:
			if j.dueOrWake(c.seenAt.Add(visitorDelay)) { // The overlays merge once c is a router too.
				j.do(Probe{c.id})
				j.endVisit(c, true)
			}
		case c.isDown() || (j.links > 0 && j.peers.Admitted(c.id) && !isOutsider):
			mayBringData := j.role == Member || j.isNeighbor(c.id)
			j.endVisit(c, c.outsider && c.chosen && !c.isDown() && mayBringData)
		case !j.dueOrWake(c.usableAt):
			if c.helloAt == 0 {
				c.helloAt = j.now
				j.do(Hello{c.id})
			}
		case j.mayRejoin():
			c.chosen = true
			j.change = change{active: true, away: true, rejoin: true, from: Member, to: Member}
			j.start(Leave{})
			return
		default:
			j.do(Tell{&env.Stranger{Peer: c.id}})
			// A peer that has the secret replies to a hello, or asks to join.
			ignoresHello := c.replies && c.helloAt != 0 && j.now.Sub(c.helloAt) >= HelloTimeout
			j.endVisit(c, isOutsider && !(ignoresHello && j.cfg.Private && !j.peers.Admitted(c.id)))
		}
	}
}

// endVisit makes c no visitor. If it may bring data, the node stays in doubt until that has
// arrived, or the core has found another overlay. The hello shows how slow the link is.
func (j *joiner) endVisit(c *contact, bringsData bool) {
	c.kinds &^= visitor
	if bringsData {
		c.metUntil = max(c.metUntil, j.now.Add(absence.HandOverTime+j.now.Sub(cmp.Or(c.helloAt, j.now))))
	}
}

// probeOtherSeeds has a new member of a small overlay probe the seeds that are not in it. They may
// not know each other.
func (j *joiner) probeOtherSeeds() {
	if j.role != Member || j.members == 0 || j.members >= smallOverlay {
		return
	}
	others := slices.DeleteFunc(j.otherSeeds(), func(c *contact) bool { return c.isDown() || c.is(visitor) || j.isNeighbor(c.id) })
	for _, c := range others.upTo(maxCommonSeeds) {
		j.do(Tell{&env.Stranger{Peer: c.id}})
	}
}

// reviewVisitors has a standalone node that has just joined meet its visitors afresh.
func (j *joiner) reviewVisitors() {
	elected := j.links == 0 && len(j.attempt.given.IDs) > 0
	j.joinedAt = cmp.Or(j.joinedAt, j.now)
	switch j.lostNeighbor = false; {
	case j.links > 0:
		j.rejoins, j.rejoinAt = 0, 0
	case elected || j.change.rejoin:
		j.rejoinAt = j.now.Add(changeBackoff(j.rejoins))
		j.rejoins++
	}
	for _, c := range j.contacts.of(visitor) {
		if c.chosen && c.isAsking(j.now) && j.members == 0 { // A client asks even if it has other routers.
			j.metUntil = max(j.metUntil, j.now.Add(absence.HandOverTime))
		}
		if c.outsider, c.helloAt = false, 0; !j.mayRejoin() {
			c.usableAt = j.now.Add(HelloTimeout)
		}
	}
}
