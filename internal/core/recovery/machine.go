package recovery

import (
	"math/rand/v2"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Mode selects whether a node is a member of the overlay or a client of members.
type Mode uint8

// The modes.
const (
	Auto Mode = iota // a member, except while the host is known to be unreachable
	AlwaysMember
	AlwaysClient
)

// Role is what a node's record says that it is.
type Role uint8

// The roles.
const (
	Member  Role = iota
	Client       // it is in no routing table, and uses a few members as its routers
	Interim      // a client that acts as a member, because it reaches none
)

// Reach says whether other hosts can dial this one.
type Reach uint8

// The results of a test of reachability.
const (
	ReachUnknown Reach = iota
	Reachable
	Unreachable
)

// A Node names a host that a lookup or a handshake has revealed.
type Node struct {
	ID   idspace.ID
	Peer string // the owner's name for it, which Learn returns
}

// Peers is what the owner knows of other nodes. Its methods must not block or call the Machine.
type Peers interface {
	// Neighbors returns the nodes to which this one has links in use, in a reproducible order.
	Neighbors() []idspace.ID
	// Role returns the role in a node's record, or Member and false if there is none.
	Role(id idspace.ID) (r Role, known bool)
	// Admitted reports whether this node has a record that admits id.
	Admitted(id idspace.ID) bool
	// IsRemoved reports whether the overlay has shut id out.
	IsRemoved(id idspace.ID) bool
	// IsRemote reports whether this host is connected to id outside its own networks.
	IsRemote(id idspace.ID) bool
	// Members returns up to limit regular members that this node has dealt with recently.
	Members(limit int) []idspace.ID
}

// Config configures a Machine.
type Config struct {
	Self idspace.ID
	Mode Mode
	Role Role // that of the node's first record

	// Private means that a secret, certificates or a list decide which nodes are admitted.
	Private bool
	// HasSecret means that members prove a secret, so a seed need not have a particular key.
	HasSecret bool
	// Founding is the policy for all requests.
	Founding Founding

	// What the previous run has saved.
	Saved           []idspace.ID // neighbors
	Stale           []idspace.ID // those of them that it had stopped expecting
	FormerAddresses []Address    // this host's own
	WasClient       bool
}

// A Machine holds the recovery state of one node. Its owner reports events, calls Poll after each
// and at the time that Poll returns, and performs the actions. It is not safe for concurrent use.
type Machine struct {
	state
	seeds   seedList
	search  searcher
	outage  outage
	restart restartDialer
	joiner  joiner
	stopped bool
}

// state is what the parts of a Machine share.
type state struct {
	outbox
	cfg      Config
	peers    Peers
	random   *rand.Rand
	contacts contacts

	founding Founding // the policy in force
	unlisted bool     // see SetUnlisted
	role     Role
	joining  bool // a request or a change of role is in progress
	joined   bool
	links    int // the number of neighbors
	members  int // the number of those that are regular members
}

// New returns a Machine that is idle.
func New(cfg Config, peers Peers, random *rand.Rand) *Machine {
	m := &Machine{cfg: cfg, peers: peers, random: random, role: cfg.Role}
	s := &m.state
	m.search, m.restart = searcher{state: s}, restartDialer{state: s}
	m.seeds = seedList{state: s, search: &m.search, unconfigured: true}
	m.outage = outage{state: s, search: &m.search}
	m.joiner = joiner{state: s, seeds: &m.seeds, search: &m.search, outage: &m.outage}
	saved := slices.Clone(cfg.Saved)
	random.Shuffle(len(saved), func(i, j int) { saved[i], saved[j] = saved[j], saved[i] })
	for _, id := range saved {
		s.contacts.add(id, savedNeighbor)
	}
	m.search.vacated.add(cfg.FormerAddresses)
	return m
}

// Poll returns the actions that are due, and the time of the next call, or 0 if only an event can
// cause another action.
func (m *Machine) Poll(now mono.Time) (actions []Action, next mono.Time) {
	m.now, m.next = now, 0
	m.seeds.forgetRemoved()
	m.reportRefusals()
	if m.joining || m.joined {
		m.outage.poll()
		m.restart.poll()
	}
	m.joiner.poll()
	if m.joining || m.joined {
		m.seeds.poll(m.isIsolated())
	}
	if m.maySearch() {
		m.search.poll()
	}
	m.contacts.prune(now)
	actions, m.actions = m.actions, nil
	return actions, m.next
}

// isIsolated reports whether a node that has joined must look for its overlay. If it is cut off,
// its fellow clients do not count.
func (m *Machine) isIsolated() bool {
	return m.joined && (m.links == 0 || (m.members == 0 && m.IsCutOff()))
}

// IsCutOff reports whether this node is part of an overlay of interim members.
func (m *Machine) IsCutOff() bool { return m.outage.isCutOff() }

// Stop makes the Machine permanently idle, because the node has left.
func (m *Machine) Stop() {
	m.Freeze()
	m.joining, m.joined, m.stopped = false, false, true
}

// OnReady reports that the core has joined.
func (m *Machine) OnReady(now mono.Time) {
	m.now = now
	if m.joined || m.stopped {
		return
	}
	m.joining, m.joined = false, true
	m.outage.onReady()
	m.restart.begin()
	m.seeds.onReady()
	m.joiner.onReady()
}

// OnNeighbors reports the number of neighbors, and how many of them are regular members.
func (m *Machine) OnNeighbors(links, members int) { m.links, m.members = links, members }

// OnNeighborJoined reports a new neighbor, or a new record of one, with the addresses in it.
func (m *Machine) OnNeighborJoined(id idspace.ID, addresses func() []Address) {
	c := m.contacts.find(id)
	if c == nil {
		return
	}
	if len(c.addresses) > 0 {
		m.search.vacated.add(c.addresses.except(addresses()))
	}
	c.status, c.missed, c.restUntil = Up, false, 0
	c.loss = loss{}
}

// A Loss describes a member that is no longer a neighbor.
type Loss struct {
	ID      idspace.ID
	Failed  bool   // it has not stopped on purpose
	Address string // the Address.Name of its last connection, if known
}

// OnNeighborLost reports that a member has failed or stopped.
func (m *Machine) OnNeighborLost(now mono.Time, l Loss) {
	m.now = now
	c := m.contacts.add(l.ID, 0)
	c.status = Untested
	c.stopped = !l.Failed
	m.joiner.lostNeighbor = m.joiner.lostNeighbor || l.Failed
	if m.peers.IsRemoved(l.ID) {
		c.forgetDialed()
		m.reportFate(c, env.FateRemoved)
	} else if !l.Failed {
		m.reportFate(c, env.FateStopped)
	}
	if l.Address != "" {
		c.worked = l.Address
	}
	switch {
	case c.is(seed):
		m.seeds.onLost(c)
	case c.is(dialed):
		m.search.begin(c, expected)
	case l.Failed:
		m.search.begin(c, probablyDead)
	default:
		c.kinds &^= savedNeighbor
	}
}

// OnOwnAddressesGone reports addresses that this host has given up. Another member may get them.
func (m *Machine) OnOwnAddressesGone(gone []Address) { m.search.vacated.add(gone) }

// OnHello reports that this node has admitted a link from another.
func (m *Machine) OnHello(now mono.Time, id idspace.ID) {
	c := m.contacts.find(id)
	if !m.joined {
		c = m.contacts.addVisitor(now, id, false)
	}
	if c != nil {
		c.status, c.rejects, c.greeted = Up, false, true
		c.problem, c.successor, c.foreign = "", "", false
	}
}

// AsksToJoin reports whether the sender of m wants to join through this node. A forwarded request
// does not count: it comes from a member that takes this node for its neighbor.
func AsksToJoin(m wire.Message) bool {
	switch m := m.(type) {
	case *wire.Routed:
		return m.BodyKind == wire.BodyKind_BODY_JOIN && !m.Reply && len(wire.IDs(m.Path)) <= 1
	case *wire.Beacon:
		return m.Client
	}
	return false
}

// OnAsked reports that an admitted node wants to join through this one.
func (m *Machine) OnAsked(now mono.Time, id idspace.ID) {
	if m.now = now; !m.joined || m.joiner.mayRejoin() {
		c := m.contacts.addVisitor(now, id, false)
		c.status, c.askedAt = Up, now
	}
}

// A Connection describes one that the host has to a peer that speaks the overlay's protocol.
type Connection struct {
	Outbound  bool
	ByProgram bool // the program has dialed it
	Replies   bool // the peer serves Hellos; no reply is awaited from one that does not
}

// OnPeer reports a connected peer. It reports whether that has become a contact.
func (m *Machine) OnPeer(now mono.Time, id idspace.ID, conn Connection) bool {
	m.now = now
	isOpen := !m.joined || m.joiner.mayRejoin()
	meets := m.isStandalone() && (m.role == Member || (m.role == Client && m.members == 1 && conn.ByProgram))
	if !isOpen && m.isIsolated() && (!meets || m.joiner.lostNeighbor) {
		m.connect(m.contacts.addVisitor(now, id, conn.ByProgram))
		return true
	}
	if !isOpen && (!meets || (m.links > 0 && m.peers.Admitted(id) && !conn.ByProgram)) {
		return false
	}
	c := m.contacts.addVisitor(now, id, conn.ByProgram)
	c.status, c.replies = Up, conn.Replies
	switch {
	case isOpen && conn.Outbound:
		c.usableAt = now
	case m.joined && c.helloAt == 0 && (conn.Replies || !isOpen):
		c.usableAt = now.Add(HelloTimeout)
	}
	return true
}

// HasContacts reports whether the node knows of any other through which it might join.
func (m *Machine) HasContacts() bool {
	return m.contacts.count(func(c *contact) bool { return c.kinds&^local != 0 && !c.isDown() }) > 0
}

// A Fault describes why a link to a node has failed.
type Fault struct {
	Status  Status // Silent, Closed or Unusable
	Reason  string // for the user
	Lasting bool   // it persists until a setting or a version changes
	Rejects bool   // the two nodes share no secret
}

// OnFault reports that a link to a node could not be opened, or has broken.
func (m *Machine) OnFault(now mono.Time, id idspace.ID, f Fault) {
	m.now = now
	c := m.contacts.find(id)
	if c == nil {
		return
	}
	c.status = f.Status
	if f.Lasting {
		c.metUntil = 0
	}
	if !c.rejects || f.Rejects {
		c.reason = f.Reason
	}
	if f.Rejects {
		c.rejects, c.retryable = true, false
	}
	if f.Lasting && c.is(seed) {
		c.problem = f.Reason
	}
	if m.joining || c.problem != "" {
		m.search.beginByKind(c)
	}
}

// OnRefused reports why a node that responds does not take this one.
func (m *Machine) OnRefused(id idspace.ID, reason string) {
	if c := m.contacts.find(id); c != nil {
		c.reason = reason
	}
}

// Rest keeps the node from dialing a contact until the given time, because its host has too many
// connections.
func (m *Machine) Rest(id idspace.ID, until mono.Time) {
	if c := m.contacts.find(id); c != nil {
		c.restUntil = until
	}
}

// connect checks that a contact runs, unless that is in progress.
func (s *state) connect(c *contact) {
	if !c.connecting {
		c.connecting, c.greeted = true, false
		s.do(Connect{c.id})
	}
}

// OnConnected ends a Connect.
func (m *Machine) OnConnected(now mono.Time, id idspace.ID, responds bool) {
	m.now = now
	c := m.contacts.add(id, 0)
	c.connecting, c.checkedAt = false, now
	m.search.onConnected(c, responds)
	if !responds {
		if !c.isDown() {
			c.status = Silent
		}
		m.search.beginByKind(c)
		return
	}
	c.status = Up
	if c.is(local) {
		m.do(Greet{id})
	}
	switch role, known := m.peers.Role(id); {
	case !m.joined || role == Client || (!known && c.is(local)):
	case m.joiner.mayRejoin():
		m.contacts.addVisitor(now, id, false).usableAt = now
	default:
		m.do(Probe{id})
	}
}
