package recovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// MaxFormerNeighbors is the number of former neighbors that a join uses at a time.
	MaxFormerNeighbors = 8
	// maxVisitors and maxGuesses bound the contacts that this node has not chosen, and maxChosen the
	// other visitors.
	maxVisitors = 8
	maxChosen   = 64
	maxGuesses  = 4
	// visitorDelay is how long a node that has connected to this one may take to ask to join. After
	// that, it may well be a member.
	visitorDelay = time.Second
	// strangerTTL is how long such a contact is kept after the last news of it.
	strangerTTL = time.Minute
	// askTTL is how long a request to join shows that its sender is no member.
	askTTL = 15 * time.Second
)

// kinds is a set of reasons for which a node is a contact.
type kinds uint8

const (
	seed          kinds = 1 << iota // the latest lookup lists it
	savedNeighbor                   // a neighbor of the previous run
	leftNeighbor                    // a neighbor before the change of role in progress
	router                          // a member that this client has known outside an outage
	local                           // a client that this client can probably dial
	guess                           // it runs at an address where a member used to be
	visitor                         // it has connected while this node was open to other overlays
	dialed                          // the program has connected to it

	formerNeighbor = savedNeighbor | leftNeighbor
)

// Status is the latest news of a contact.
type Status uint8

// The statuses. The last three count as down.
const (
	Untested Status = iota
	Up
	Silent   // a node may run there
	Closed   // its host has refused the connection
	Unusable // its host has responded, but this node cannot communicate with it
)

// A contact is a node that may lead into the overlay.
type contact struct {
	id     idspace.ID // for an anonymous contact, the hash of its address
	kinds  kinds
	status Status

	listing
	addresses addresses // those that searches have tried
	worked    string    // the Address.Name at which it has responded last
	extraAt   mono.Time // see choose
	loss
	searching  bool // a Search is in progress
	confirming bool // it has found the contact, and a Connect is in progress

	reason    string // why its last link has failed
	problem   string // a lasting reason
	rejects   bool   // it has refused this node's secret, and has sent no hello since
	foreign   bool   // its host has responded without the overlay's protocol
	retryable bool   // that has been reported, so the next attempt may try it again

	refusalReported bool // see reportRefusals
	unidentified    bool // it has closed the program's connection, and may run no node

	connecting bool
	checkedAt  mono.Time // when the last Connect ended
	greeted    bool      // it has sent a hello since that began
	askedAt    mono.Time // when it last asked to join through this node
	restUntil  mono.Time // see Machine.Rest

	seenAt, usableAt mono.Time // of a visitor or a guess
	visit
	metUntil mono.Time // see endVisit; 0 once it is known that it cannot join
}

func (c *contact) is(k kinds) bool { return c.kinds&k != 0 }

func (c *contact) isDown() bool { return c.status >= Silent }

func (c *contact) isAsking(now mono.Time) bool { return c.askedAt != 0 && now.Sub(c.askedAt) < askTTL }

// contacts is the table of contacts, oldest first.
type contacts []*contact

func (t contacts) first(matches func(*contact) bool) *contact {
	if i := slices.IndexFunc(t, matches); i >= 0 {
		return t[i]
	}
	return nil
}

func (t contacts) find(id idspace.ID) *contact {
	return t.first(func(c *contact) bool { return c.id == id })
}

func (t contacts) count(matches func(*contact) bool) (n int) {
	for _, c := range t {
		if matches(c) {
			n++
		}
	}
	return n
}

// connecting returns the number of contacts for which a Connect is in progress.
func (t contacts) connecting() int { return t.count(func(c *contact) bool { return c.connecting }) }

// of returns the contacts that are nodes of one of the given kinds.
func (t contacts) of(k kinds) (some contacts) {
	for _, c := range t {
		if c.is(k) && !c.anonymous {
			some = append(some, c)
		}
	}
	return some
}

func (t contacts) upTo(n int) contacts { return t[:min(len(t), n)] }

// distinct returns t without repetitions.
func (t contacts) distinct() (some contacts) {
	seen := make(map[*contact]bool, len(t))
	for _, c := range t {
		if !seen[c] {
			seen[c], some = true, append(some, c)
		}
	}
	return some
}

func (t contacts) ids() (ids []idspace.ID) {
	for _, c := range t.distinct() {
		ids = append(ids, c.id)
	}
	return ids
}

// add gives a node the kinds k, and creates its contact if need be.
func (t *contacts) add(id idspace.ID, k kinds) *contact {
	c := t.find(id)
	if c == nil {
		c = &contact{id: id}
		*t = append(*t, c)
	}
	c.kinds |= k
	return c
}

// set makes exactly the given nodes contacts of kind k.
func (t *contacts) set(k kinds, ids []idspace.ID) {
	for _, c := range *t {
		c.kinds &^= k
	}
	for _, id := range ids {
		t.add(id, k)
	}
}

// addVisitor adds a visitor. Only one that is chosen can displace another such.
func (t *contacts) addVisitor(now mono.Time, id idspace.ID, chosen bool) *contact {
	c := t.add(id, 0)
	if !c.is(visitor) {
		rivals := slices.DeleteFunc(t.of(visitor), func(o *contact) bool { return o.chosen != chosen })
		if len(rivals) >= maxChosen || (!chosen && len(rivals) >= maxVisitors) {
			slices.MinFunc(rivals, func(a, b *contact) int { return cmp.Compare(a.seenAt, b.seenAt) }).kinds &^= visitor
		}
		c.kinds, c.usableAt, c.visit = c.kinds|visitor, now.Add(visitorDelay), visit{}
	}
	c.seenAt, c.chosen = now, c.chosen || chosen
	return c
}

// addGuess adds a node that a search has come across. It displaces one that is not admitted, if
// there is any.
func (s *state) addGuess(id idspace.ID) *contact {
	c := s.contacts.add(id, 0)
	if all := s.contacts.of(guess); !c.is(guess) && len(all) == maxGuesses {
		victim := cmp.Or(all.first(func(o *contact) bool { return !s.peers.Admitted(o.id) }), all[0])
		victim.kinds &^= guess
	}
	c.kinds, c.seenAt = c.kinds|guess, s.now
	return c
}

// prune removes the contacts that are of no further use.
func (t *contacts) prune(now mono.Time) {
	*t = slices.DeleteFunc(*t, func(c *contact) bool {
		if c.status != Up && now.Sub(c.seenAt) >= strangerTTL {
			c.kinds &^= visitor | guess
		}
		return c.kinds == 0 && !c.isLost() && !c.connecting && !c.searching && now >= c.metUntil
	})
}

func (s *state) census(usable contacts) (n census) {
	for _, c := range s.contacts {
		switch {
		case c.id == s.cfg.Self:
			n.listsSelf = c.is(seed)
		case c.is(seed | formerNeighbor):
			n.countOwn(c, c.status != Closed && !(c.foreign && s.isStandalone()))
		}
		n.localPeers += one(c.is(local))
		if c.isAsking(s.now) {
			role, _ := s.peers.Role(c.id)
			n.askers++
			n.askingMembers += one(role != Client)
		}
	}
	n.usable = len(usable)
	n.untested = usable.count(func(c *contact) bool { return c.status == Untested })
	n.responding = usable.count(func(c *contact) bool { return c.status == Up && !c.isAsking(s.now) })
	n.provenBefore = n.formerNeighbors > 0 && s.cfg.HasSecret
	return n
}

// countOwn counts a seed or a former neighbor.
func (n *census) countOwn(c *contact, mayRun bool) {
	n.formerNeighbors += one(c.is(formerNeighbor))
	rejects := c.rejects && !c.retryable
	n.rejecting += one(rejects)
	n.notRejecting += one(!rejects && !(c.anonymous && c.status == Closed))
	if c.is(seed) {
		n.seeds += one(!c.anonymous)
		n.openSeeds += one(mayRun)
		n.respondingSeeds += one(c.status == Up)
	}
}

func one(counts bool) int {
	if counts {
		return 1
	}
	return 0
}

// A Report describes a seed or a former neighbor for the user.
type Report struct {
	ID        idspace.ID
	IsSeed    bool
	Anonymous bool      // it is an address at which no node has responded, and ID means nothing
	Listed    []Address // a seed's addresses
	Status    Status
	Reason    string // why its last link has failed
	Problem   string // a Fault.Reason that lasts
	Successor string // the Node.Peer of another node that has taken over a seed's address
	Rejects   bool   // see Fault.Rejects
	Unreached bool   // the node has joined for seedGrace, but neither this seed nor any other has responded
	Missing   bool   // a seed has been a neighbor, has not responded for seedGrace, and is not redundant
}

// Report describes a node, if it is a seed or a former neighbor.
func (m *Machine) Report(now mono.Time, id idspace.ID) (Report, bool) {
	c := m.contacts.find(id)
	if c == nil || !c.is(seed|formerNeighbor) || c.retired || id == m.cfg.Self {
		return Report{}, false
	}
	return Report{
		ID: id, IsSeed: c.is(seed), Anonymous: c.anonymous, Listed: slices.Clone(c.listed), Status: c.status,
		Reason: c.reason, Problem: c.problem, Successor: c.successor, Rejects: c.rejects,
		Missing:   c.isMissing() && now.Sub(c.lostAt) > seedGrace && !m.seeds.isRedundant(c),
		Unreached: c.is(seed) && m.seeds.unreachedSince != 0 && now.Sub(m.seeds.unreachedSince) > seedGrace,
	}, true
}

// Reports describes all seeds and former neighbors.
func (m *Machine) Reports(now mono.Time) (all []Report) {
	for _, c := range m.contacts {
		if r, ok := m.Report(now, c.id); ok {
			all = append(all, r)
		}
	}
	return all
}

// IsGuess reports whether a node is contacted only because this one has come across it. It
// may belong to another overlay, so its refusal says nothing about this node.
func (m *Machine) IsGuess(id idspace.ID) bool {
	c := m.contacts.find(id)
	return c != nil && c.is(guess|visitor) && !c.is(seed) && !m.peers.Admitted(id)
}

// Contacts returns a few seeds and former neighbors, and the admitted nodes that searches have come
// across. The choice is not random.
func (s *state) Contacts() []idspace.ID {
	guesses := slices.DeleteFunc(s.contacts.of(guess), func(c *contact) bool { return !s.peers.Admitted(c.id) })
	return slices.Concat(s.commonSeeds(), s.contacts.of(savedNeighbor).upTo(maxCommonSeeds), guesses).ids()
}

// without returns those of ids that are not among others.
func without(ids, others []idspace.ID) []idspace.ID {
	skip := make(map[idspace.ID]bool, len(others))
	for _, id := range others {
		skip[id] = true
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id idspace.ID) bool { return skip[id] })
}

func (s *state) isNeighbor(id idspace.ID) bool { return slices.Contains(s.peers.Neighbors(), id) }
