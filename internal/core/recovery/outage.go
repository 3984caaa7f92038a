package recovery

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// outageTick is how often a node reviews an outage. It first dials after that time.
	outageTick = 500 * time.Millisecond
	// The interval between the checks of a contact that responds grows with the length of the outage,
	// within these bounds.
	minCheckInterval = time.Second
	maxCheckInterval = 30 * time.Second
	// maxRouterWait is how long a client's second router may take: two dials with the default timeout.
	maxRouterWait = 2 * dial.Timeout
)

// An outage lasts for as long as a client has no regular member as a router. Clients that reach no
// member, but reach each other, become interim members of an overlay of their own. When a member
// responds again, the two overlays merge, and the interim members return to being clients
// (docs/design/membership.md#interim-members).
type outage struct {
	*state
	search *searcher

	since     mono.Time // 0 outside an outage
	readyAt   mono.Time // when the node has last entered an overlay
	checkFrom mono.Time // earlier checks of the contacts do not count
	cutOffAt  mono.Time // when the node was last cut off, or entered an overlay during an outage
	// stranded is set if a client has been without routers for minOutage, all members that it knows
	// have failed to respond, and an admitted local peer has responded.
	stranded bool

	// via is non-nil while a node that is no interim member is in the overlay of these ones.
	via []idspace.ID
	// routers has the neighbors of an interim member that are evidence of the regular overlay.
	routers  []idspace.ID
	returnAt mono.Time // when it has had any for mergeTime; 0 while it has none
}

// SetLocalPeers reports the clients that this client can probably dial.
func (m *Machine) SetLocalPeers(ids []idspace.ID) { m.contacts.set(local, ids) }

// isCutOff reports whether the node is in an overlay of interim members. Only evidence of the
// regular overlay ends that state, and the mere loss of neighbors never does.
func (o *outage) isCutOff() bool { return o.role == Interim || o.via != nil }

// isMerged reports whether an interim member has been in the regular overlay for mergeTime, and one
// of its members has responded since.
func (o *outage) isMerged() bool {
	return o.returnAt != 0 && o.contacts.count(func(c *contact) bool {
		return c.status == Up && c.checkedAt >= o.returnAt && slices.Contains(o.routers, c.id)
	}) > 0
}

func (o *outage) withRole(ids []idspace.ID, want Role) []idspace.ID {
	return slices.DeleteFunc(slices.Clone(ids), func(id idspace.ID) bool {
		role, _ := o.peers.Role(id)
		return role != want
	})
}

// regular returns those of ids that are not known to be clients or interim members.
func (o *outage) regular(ids []idspace.ID) []idspace.ID { return o.withRole(ids, Member) }

// knownMembers returns the nodes that this one has known outside the outage.
func (o *outage) knownMembers() []idspace.ID {
	return o.regular(append(o.contacts.of(router).ids(), o.Contacts()...))
}

// ofOverlay returns the neighbors that are evidence of the regular overlay: known members and
// remote ones. Any other may have joined on the local network during the outage.
func (o *outage) ofOverlay(neighbors []idspace.ID) []idspace.ID {
	known := o.knownMembers()
	return slices.DeleteFunc(o.regular(neighbors), func(id idspace.ID) bool {
		return !slices.Contains(known, id) && !o.peers.IsRemote(id)
	})
}

// review updates via. That the interim members have stopped does not end an outage, but that they
// have returned to another role does.
func (o *outage) review(neighbors []idspace.ID) {
	returned := func(id idspace.ID) bool {
		role, known := o.peers.Role(id)
		return known && role != Interim
	}
	switch interim := o.withRole(neighbors, Interim); {
	case o.role == Interim || len(o.ofOverlay(neighbors)) > 0:
		o.via = nil
	case len(interim) > 0:
		o.via = interim
	case len(neighbors) > 0 && slices.ContainsFunc(o.via, returned):
		o.via = nil
	}
}

// onRestart handles the start of a new generation in another role than the current one.
func (o *outage) onRestart(next Role) {
	if next == Interim || o.role == Interim {
		o.cutOffAt = o.now
	}
}

// onReady decides whether the overlay that this node has just entered is the regular one.
func (o *outage) onReady() {
	neighbors := o.peers.Neighbors()
	regular, interim := o.regular(neighbors), o.withRole(neighbors, Interim)
	if len(regular) == 0 || len(o.withRole(o.Contacts(), Interim)) > 0 {
		o.review(neighbors)
	}
	found := len(o.ofOverlay(neighbors)) > 0 || (len(regular) > 0 && len(interim) == 0)
	if found && o.role == Interim {
		o.endInterim()
	}
	if o.isCutOff() || o.since != 0 {
		o.cutOffAt = o.now
	}
	o.readyAt = o.now
	o.checkFrom, o.returnAt, o.stranded = o.now, 0, false // The peers must learn of a new role.
}

func (o *outage) poll() {
	o.stranded = false
	if o.role != Client && !o.isCutOff() {
		o.since = 0
		return
	}
	neighbors := o.peers.Neighbors()
	o.review(neighbors)
	cutOff := o.joined && o.isCutOff()
	switch regular := o.regular(neighbors); {
	case !o.isCutOff() && len(regular) > 0:
		o.since = 0
		if len(o.ofOverlay(neighbors)) > 0 || o.hasAllRouters(len(neighbors)) {
			o.contacts.set(router, regular)
		}
	case cutOff || (len(o.contacts.of(local)) > 0 && !o.isResting()):
		o.step(neighbors)
	}
	if cutOff {
		o.cutOffAt = o.now
	}
}

// isResting reports whether a member has trimmed this client, which is no outage.
func (o *outage) isResting() bool {
	return o.contacts.count(func(c *contact) bool { return !o.dueOrWake(c.restUntil) }) > 0
}

// hasAllRouters reports whether a client has had the time to find its routers. The first may have
// joined during an outage, which only a later one reveals by being an interim member.
func (o *outage) hasAllRouters(count int) bool {
	wait := outageTick
	if count < 2 {
		wait = maxRouterWait
	}
	return o.joined && o.dueOrWake(o.readyAt.Add(wait))
}

func (o *outage) begin() {
	o.since, o.checkFrom = o.now, o.now.Add(outageTick)
	if len(o.contacts.of(router)) == 0 { // After a start during the outage, it may know newcomers.
		return
	}
	for _, id := range o.peers.Members(MaxFormerNeighbors / 2) {
		o.contacts.add(id, router)
	}
}

func (o *outage) step(neighbors []idspace.ID) {
	if o.since == 0 {
		o.begin()
	}
	o.wakeAt(o.now.Add(outageTick)) // The records of other nodes change without an event.
	if o.now < o.checkFrom {
		return
	}
	overlayDown, peerUp := o.checkMembers(neighbors), o.checkPeers(neighbors)
	if o.joined && o.role == Interim {
		o.checkReturn(neighbors)
		return
	}
	o.stranded = overlayDown && peerUp && o.role != Member && o.now.Sub(o.since) >= minOutage
}

// checkMembers dials the known members, and reports whether all have failed to respond. A host that
// is not admitted may have taken over the address of a seed, and does not count.
func (o *outage) checkMembers(neighbors []idspace.ID) (down bool) {
	members := o.knownMembers()
	if slices.ContainsFunc(members, func(id idspace.ID) bool { return slices.Contains(neighbors, id) }) {
		return false
	}
	down = true
	for _, id := range members {
		c := o.contacts.find(id)
		if !o.check(c) || (c.status == Up && o.peers.Admitted(id)) {
			down = false
		}
		if c.isDown() {
			o.search.begin(c, expected)
		}
	}
	return down
}

// checkPeers dials the local peers, and reports whether an admitted one responds.
func (o *outage) checkPeers(neighbors []idspace.ID) (up bool) {
	for _, c := range o.contacts.of(local) {
		if slices.Contains(neighbors, c.id) || (o.check(c) && c.status == Up && o.peers.Admitted(c.id)) {
			up = true
		}
	}
	return up
}

// check connects to a contact if its status is out of date, and reports whether it has one from
// this outage. A contact that is down is left to the search.
func (o *outage) check(c *contact) (checked bool) {
	interval := min(max(o.now.Sub(o.since)/8, minCheckInterval), maxCheckInterval)
	if c.greeted {
		interval = minCheckInterval
	}
	checked = c.checkedAt >= o.checkFrom
	if !checked || (!c.isDown() && o.now.Sub(c.checkedAt) >= interval) {
		o.connect(c)
	}
	return checked
}

// checkReturn connects to two routers once an interim member has had any for mergeTime. If they are
// down, that time begins again.
func (o *outage) checkReturn(neighbors []idspace.ID) {
	o.routers = o.ofOverlay(neighbors)
	switch {
	case len(o.routers) == 0:
		o.returnAt = 0
		return
	case o.returnAt == 0 || o.now.Sub(o.returnAt) > mergeTime:
		o.returnAt = o.now.Add(mergeTime)
	}
	for _, id := range o.routers[:min(len(o.routers), 2)] {
		if c := o.contacts.add(id, router); o.now >= o.returnAt && c.checkedAt < o.returnAt {
			o.connect(c)
		}
	}
}
