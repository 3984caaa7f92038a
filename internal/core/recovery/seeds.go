package recovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// lookupTimeout bounds a lookup. It ends lookupMargin before the deadline of a request, so that
	// the error can say which source has not responded.
	lookupTimeout = 30 * time.Second
	lookupMargin  = time.Second
	// While the node needs a seed, the interval between lookups grows with the length of the trouble,
	// within these bounds.
	minLookupInterval     = time.Second
	joiningLookupInterval = 8 * time.Second
	maxLookupInterval     = 30 * time.Second
	// refreshInterval is the mean interval otherwise. The core probes the latest seeds to detect
	// separate overlays.
	refreshInterval = 10 * time.Minute
	// watchTime is how long a node keeps looking for other seeds after it has lost one, or has founded
	// an overlay.
	watchTime = 15 * time.Minute
	// seedGrace is how long a seed may be missing before that is reported. It allows for a restart.
	seedGrace = time.Minute

	// maxSeeds bounds the seeds of one lookup.
	maxSeeds = 512
	// maxIdentified is how many seeds that are listed without an ID are enough. A name may list a
	// whole cluster.
	maxIdentified = 16
	// maxCommonSeeds is how many of these are the same for all nodes, so that nodes that start
	// together agree on one overlay. The others are random, to spread the load.
	maxCommonSeeds = 4
)

// A Seed is one result of a lookup.
type Seed struct {
	Node      Node // zero if a handshake has to reveal it; Addresses then has one element
	Addresses []Address
}

// listing is what the lookups say of a contact.
type listing struct {
	listed    []Address
	listedIn  []int      // for each of listed, the number of the last lookup that has returned it
	namedIn   int        // the last lookup that has named the contact's ID
	pinned    bool       // the user has named its ID
	alias     idspace.ID // the ID that the user has named, if the seed has a new key
	peer      string     // see Node.Peer
	successor string     // the Node.Peer of another node at its address, which is not accepted
	anonymous bool       // it is an address at which no node has responded yet
	unnamed   bool       // it is anonymous, and has not been tried since the last lookup
	retired   bool       // it is anonymous, and was the address of a removed node
	retriedAt mono.Time  // see seedList.retry
	missed    bool       // it has been a neighbor, or replaces a seed that has
	stopped   bool       // it has last ceased to be a neighbor on purpose
}

func (l *listing) list(a Address, lookup int) {
	i := slices.IndexFunc(l.listed, func(o Address) bool { return o.Name == a.Name })
	switch {
	case i < 0 && len(l.listed) < maxAddresses:
		l.listed, l.listedIn = append(l.listed, a), append(l.listedIn, lookup)
	case i >= 0 && l.listedIn[i] == lookup: // Its transports are listed one by one.
		l.listed[i].Transports = slices.Compact(slices.Sorted(slices.Values(slices.Concat(l.listed[i].Transports, a.Transports))))
	case i >= 0:
		l.listed[i], l.listedIn[i] = a, lookup
	}
}

// unlist removes the matching addresses, and returns them.
func (l *listing) unlist(matches func(a Address, lookup int) bool) (removed []Address) {
	for i := len(l.listed) - 1; i >= 0; i-- {
		if matches(l.listed[i], l.listedIn[i]) {
			removed = append(removed, l.listed[i])
			l.listed, l.listedIn = slices.Delete(l.listed, i, i+1), slices.Delete(l.listedIn, i, i+1)
		}
	}
	return removed
}

// isMissing reports whether c is a seed that has been a neighbor, and is not known to be usable. It
// counts from its second response on, when a refusal would have arrived.
func (c *contact) isMissing() bool { return c.missed && c.is(seed) && c.isLost() && c.reached < 2 }

// isRedundant reports whether c has stopped on purpose, and another seed is a neighbor. The node is
// then in the overlay of its seeds, and can join it again.
func (l *seedList) isRedundant(c *contact) bool {
	return c.stopped && l.contacts.of(seed).count(func(o *contact) bool { return l.isNeighbor(o.id) }) > 0
}

// A seedList keeps the seeds in the table of contacts up to date.
type seedList struct {
	*state
	search *searcher

	unconfigured bool      // see situation
	requested    bool      // the next lookup is due at once
	deadline     mono.Time // of the request, or 0

	number     int  // of the latest lookup
	running    bool // it has not ended
	awaited    bool // the user has caused it
	count      int  // its results
	unanswered bool // see situation
	beganAt    mono.Time
	endedAt    mono.Time
	jitter     float64 // scales the next interval

	troubleSince mono.Time // since when the node needs a seed, or 0
	watchUntil   mono.Time
	// unreachedSince is when the node joined, if it has seeds that may run, and none has responded.
	unreachedSince mono.Time
	isNewSeed      bool // it was among its own seeds when it joined, and had no saved neighbors
	hadNeighbor    bool
	told           []idspace.ID // the seeds that the core has
}

// SetSeeds reports that the sources of seeds have changed, and whether there are any. A node that
// has joined merges with the overlay of the new seeds.
func (m *Machine) SetSeeds(configured bool) {
	m.seeds.unconfigured, m.seeds.requested = !configured, true
}

// onRequest has the seeds looked up at once for a request with the given deadline.
func (l *seedList) onRequest(deadline mono.Time) {
	l.requested, l.deadline, l.troubleSince = true, deadline, 0
}

// isListing reports whether the user's last lookup may yet yield seeds.
func (l *seedList) isListing() bool {
	if l.requested || (l.running && l.awaited) {
		return true
	}
	return l.contacts.count(func(c *contact) bool {
		isUntested := c.anonymous && !c.retired && c.is(seed) && c.status == Untested
		return isUntested && (c.searching || l.identified() < maxIdentified)
	}) > 0
}

// IsListing reports whether the lookup that SetSeeds has caused may yet yield seeds.
func (m *Machine) IsListing() bool { return m.seeds.isListing() }

func (l *seedList) identified() int {
	return l.contacts.of(seed).count(func(c *contact) bool { return !c.pinned && !c.isDown() })
}

func (l *seedList) poll(isolated bool) {
	switch troubled := l.joining || isolated || l.isWatching(); {
	case !troubled:
		l.troubleSince = 0
	case l.troubleSince == 0:
		l.troubleSince = l.now
	}
	if l.requested || (!l.running && !l.unconfigured && l.dueOrWake(l.due())) {
		l.begin()
	}
	if isolated && l.dueOrWake(l.troubleSince.Add(minLookupInterval)) {
		for _, c := range append(l.commonSeeds(), l.contacts.of(dialed)...) {
			l.search.begin(c, expected)
		}
	}
	l.identify()
	if l.joined {
		l.tell()
		l.checkUnreached()
	}
}

// checkUnreached notices when the node has found its overlay, through a seed or a saved neighbor.
func (l *seedList) checkUnreached() {
	l.hadNeighbor = l.hadNeighbor || l.members > 0
	switch {
	case l.isWaitingAlone():
		l.unreachedSince = cmp.Or(l.unreachedSince, l.now)
	case l.unreachedSince != 0:
		n := l.census(nil)
		if (n.respondingSeeds > 0 && l.links > 0) || n.openSeeds == 0 || l.hasSavedNeighbor() {
			l.unreachedSince = 0
		}
	}
}

// hasSavedNeighbor reports whether a neighbor of the last run is one again.
func (l *seedList) hasSavedNeighbor() bool {
	return slices.ContainsFunc(l.peers.Neighbors(), func(id idspace.ID) bool { return slices.Contains(l.cfg.Saved, id) })
}

// isWaitingAlone reports whether a standalone node has met no member, although its seeds suggest
// that an overlay exists, or may yet do so.
func (l *seedList) isWaitingAlone() bool {
	if !l.isStandalone() || l.hadNeighbor || l.members > 0 || l.unconfigured {
		return false
	}
	n := l.census(nil)
	listsAny := l.contacts.count(func(c *contact) bool { return c.is(seed) }) > 0
	return l.isListing() || l.unanswered || n.openSeeds > 0 || (listsAny && !n.listsSelf)
}

func (l *seedList) isWatching() bool {
	return l.now < l.watchUntil || l.contacts.count((*contact).isMissing) > 0
}

// due returns the time of the next lookup.
func (l *seedList) due() mono.Time {
	if l.troubleSince == 0 {
		return l.endedAt.Add(time.Duration(l.jitter * float64(refreshInterval)))
	}
	limit := maxLookupInterval
	if l.joining && l.endedAt.Sub(l.troubleSince) < longOutage {
		limit = joiningLookupInterval
	}
	interval := min(max(l.endedAt.Sub(l.troubleSince)/4, minLookupInterval), limit)
	return max(l.endedAt, l.troubleSince).Add(time.Duration(min(l.jitter, 1) * float64(interval)))
}

func (l *seedList) begin() {
	l.number++
	l.awaited, l.requested, l.running, l.count, l.beganAt = l.requested, false, true, 0, l.now
	deadline := l.now.Add(lookupTimeout)
	if l.joining && l.deadline > l.now {
		deadline = min(deadline, l.deadline.Add(-min(lookupMargin, l.deadline.Sub(l.now)/10)))
	}
	l.do(LookUp{l.number, deadline})
}

// OnSeeds reports results of a lookup. An owner that never calls SetSeeds may use lookup 0.
func (m *Machine) OnSeeds(now mono.Time, lookup int, seeds []Seed) {
	m.now = now
	l := &m.seeds
	if lookup != l.number {
		return
	}
	seeds = seeds[:min(len(seeds), maxSeeds-l.count)]
	l.count += len(seeds)
	var anonymous []Address
	for _, s := range seeds {
		if s.Node.ID.IsZero() {
			anonymous = append(anonymous, s.Addresses...)
		} else if l.peers.IsRemoved(s.Node.ID) {
			l.retire(s.Addresses)
		} else {
			l.addPinned(s)
		}
	}
	slices.SortFunc(anonymous, func(a, b Address) int { return cmp.Compare(a.Name, b.Name) })
	rest := anonymous[min(len(anonymous), maxCommonSeeds):]
	l.random.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	for _, a := range anonymous {
		l.addAddress(a)
	}
}

func (l *seedList) addPinned(s Seed) {
	c := l.contacts.first(func(c *contact) bool { return c.alias == s.Node.ID && c.id != l.cfg.Self })
	if c == nil {
		c = l.contacts.add(s.Node.ID, 0)
		c.peer = s.Node.Peer
	}
	c.pinned, c.namedIn = true, l.number
	l.addSeed(c, s.Addresses)
}

// addAddress adds a seed without an ID. If a node has responded there before, no handshake is
// needed: a dial for that node would reveal a successor. But this node never dials itself.
func (l *seedList) addAddress(a Address) *contact {
	c := l.contacts.first(func(c *contact) bool {
		return c.id != l.cfg.Self && c.successor == "" && containsAddress(c.listed, a)
	})
	if c == nil {
		c = l.contacts.add(idspace.Hash([]byte(a.Name)), 0)
		c.anonymous = true
	}
	c.unnamed = c.anonymous && !(c.retired && l.links > 0)
	l.addSeed(c, []Address{a})
	return c
}

// addSeed makes a contact a seed at the given addresses. A node that needs a seed, or whose user
// has named one, checks it at once.
func (l *seedList) addSeed(c *contact, at []Address) {
	isNew := !c.is(seed) || slices.ContainsFunc(at, func(a Address) bool { return !containsAddress(c.listed, a) })
	c.kinds |= seed
	for _, a := range at {
		c.list(a, l.number)
	}
	if c.anonymous || c.id == l.cfg.Self {
		return
	}
	l.do(Learn{Node{c.id, c.peer}, slices.Clone(c.listed)})
	if isNew && c.isDown() {
		c.status = Untested
	}
	if !l.joined {
		return
	}
	if l.isNeighbor(c.id) {
		c.status = Up
		return
	}
	if wanted := l.awaited || (isNew && l.troubleSince != 0); !wanted {
		return
	}
	c.missed = c.missed || (isNew && l.now < l.watchUntil)
	if l.awaited && l.contacts.connecting() < maxIdentified {
		l.connect(c)
	} else if !c.isLost() {
		l.search.begin(c, expected)
		c.jitter = 0
	}
}

// A LookupResult says how a lookup has ended.
type LookupResult uint8

// The results of a lookup.
const (
	Complete   LookupResult = iota
	Incomplete              // some entries are invalid, or some names do not exist
	Unanswered              // a source has not responded
)

// OnLookupEnded ends a LookUp. If that has failed, as without a network, the former seeds stay.
func (m *Machine) OnLookupEnded(now mono.Time, lookup int, r LookupResult) {
	m.now = now
	l := &m.seeds
	if lookup != l.number {
		return
	}
	l.running, l.endedAt, l.unanswered, l.jitter = false, now, r == Unanswered, 0.5+l.random.Float64()
	failed := r != Complete && l.count == 0
	for _, c := range l.contacts {
		if !failed || l.awaited {
			l.dropUnlisted(c)
		}
		if c.isDown() && !c.anonymous && !c.isLost() {
			l.retry(c)
		}
	}
}

// retry gives a contact that is down another turn. A node that has joined searches once for such a
// seed, which may have founded an overlay meanwhile.
func (l *seedList) retry(c *contact) {
	switch {
	case l.joining:
		l.search.beginByKind(c)
	case c.is(seed) && !c.searching && l.now.Sub(c.retriedAt) >= refreshInterval/2:
		c.retriedAt = l.now
		l.search.start(c, dial.Search{Priority: env.Background, Thorough: true})
	}
}

// dropUnlisted removes what the latest lookup has not returned.
func (l *seedList) dropUnlisted(c *contact) {
	c.unlist(func(_ Address, lookup int) bool { return lookup != l.number })
	c.pinned = c.pinned && c.namedIn == l.number
	if c.is(seed) && !c.pinned && len(c.listed) == 0 {
		l.drop(c)
	}
}

// drop makes c no seed. If it is lost, it is searched for like any neighbor.
func (l *seedList) drop(c *contact) {
	c.kinds &^= seed
	c.pinned, c.alias, c.problem, c.successor = false, idspace.ID{}, "", ""
	if c.outlook == expected && !c.is(router) {
		c.loss = loss{}
		if c.missed {
			l.search.begin(c, probablyDead)
		}
	}
	c.missed = false
}

// identify starts handshakes that reveal which nodes run at the anonymous addresses.
func (l *seedList) identify() {
	if l.running && !l.dueOrWake(l.beganAt.Add(fastLookupTime)) { // Further transports may be listed.
		return
	}
	busy := l.contacts.count(func(c *contact) bool { return c.anonymous && c.searching })
	for _, status := range []Status{Untested, Closed, Silent} {
		for _, c := range l.contacts {
			if !c.unnamed || !c.is(seed) || c.searching || c.status != status {
				continue
			}
			if busy+l.identified() >= maxIdentified {
				return
			}
			busy++
			c.unnamed = false
			l.search.start(c, dial.Search{Priority: l.priorityOf(c), Thorough: true})
		}
	}
}

func (l *seedList) priorityOf(c *contact) env.Priority {
	if c.status == Untested && (l.awaited || l.joining) {
		return env.Awaited
	}
	return env.Background
}

// onOtherNode handles a node that has responded at a listed address of c, and reports whether it
// has become a seed. If the user has named c's ID and no secret authenticates the members, that ID
// is all that identifies the overlay, so the user has to decide.
func (l *seedList) onOtherNode(c *contact, at Address, other Node) bool {
	// One of several addresses, such as a container bridge's, may lead elsewhere on every host.
	if c.pinned && len(c.listed) > 1 && (l.cfg.HasSecret || other.ID == l.cfg.Self) {
		return false
	}
	if c.pinned && !l.cfg.HasSecret {
		c.status, c.successor = Unusable, other.Peer
		l.search.begin(c, expected)
		return false
	}
	moved := c.unlist(func(a Address, _ int) bool { return a.Name == at.Name || a.Name == at.Of })
	o := l.contacts.add(other.ID, 0)
	o.peer, o.worked, o.missed = other.Peer, at.Name, o.missed || c.missed
	if c.pinned {
		o.pinned, o.namedIn = true, c.namedIn
		if o.alias = cmp.Or(c.alias, c.id); o.alias == o.id {
			o.alias = idspace.ID{}
		}
	}
	if len(c.listed) == 0 {
		l.drop(c)
	}
	l.addSeed(o, moved)
	if l.joined && o.id != l.cfg.Self && (c.isDown() || !c.anonymous) { // It has started since the join.
		l.connect(o)
	}
	return true
}

// onLost handles a seed that is no longer a neighbor. A reinstalled seed has no contacts, so only
// its former neighbors can bring it back into the overlay.
func (l *seedList) onLost(c *contact) {
	c.missed, l.watchUntil = true, l.now.Add(watchTime)
	l.search.begin(c, expected)
}

// onReady ends the search for seeds, unless they may be in another overlay than the one that the
// node has entered.
func (l *seedList) onReady() {
	l.deadline, l.told = 0, nil
	l.isNewSeed = l.census(nil).listsSelf && len(l.cfg.Saved) == 0 && !l.hadNeighbor
	neighbors := l.peers.Neighbors()
	viaSeed := len(neighbors) > 0 && l.contacts.of(seed).count(func(c *contact) bool {
		return slices.Contains(neighbors, c.id) || (c.status == Up && !c.isAsking(l.now))
	}) > 0
	if !viaSeed {
		l.watchUntil = l.now.Add(watchTime)
	}
	if isOwnJoin := l.number > 0 && l.unreachedSince == 0; isOwnJoin && !viaSeed && l.cfg.Founding != IfUnreached && l.role == Member {
		l.unreachedSince = l.now
	}
	if l.isStandalone() && len(neighbors) > 0 { // Any member is as good as a seed.
		l.unreachedSince = 0
	}
	for _, c := range l.contacts.of(seed) {
		if viaSeed && !c.missed && !c.is(savedNeighbor|router) {
			c.loss = loss{}
		}
	}
	l.awaited = l.awaited && !viaSeed
}

// tell passes the seeds, the dialed peers and some saved neighbors to the core, if they have
// changed.
func (l *seedList) tell() {
	ids := slices.Concat(l.otherSeeds(), l.contacts.of(dialed), l.contacts.of(savedNeighbor).upTo(MaxFormerNeighbors)).ids()
	if !slices.Equal(ids, l.told) && (len(ids) > 0 || !l.running) {
		l.told = ids
		l.do(Tell{&env.Seeds{IDs: ids}})
	}
}

// otherSeeds returns the seeds whose IDs are known, except this node.
func (s *state) otherSeeds() contacts {
	return slices.DeleteFunc(s.contacts.of(seed), func(c *contact) bool { return c.id == s.cfg.Self })
}

// commonSeeds returns a few seeds that all nodes with the same list choose.
func (s *state) commonSeeds() contacts {
	seeds := s.otherSeeds()
	slices.SortFunc(seeds, func(a, b *contact) int { return idspace.Compare(a.id, b.id) })
	return seeds.upTo(maxCommonSeeds)
}
