package recovery

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// maxLost bounds the lost contacts of each outlook.
	maxLost = 20

	// outageInterval is the longest time between the starts of two searches for one contact during
	// an outage. A handshake is retransmitted for three seconds of it.
	outageInterval = 8 * time.Second
	// lossSpread is the time within which a node notices all losses that have one cause.
	lossSpread = time.Minute
	// After longOutage, intervals and gaps are longOutageFactor times as long.
	longOutage       = 10 * time.Minute
	longOutageFactor = 3
	// seedInterval and neighborInterval are the longest intervals outside an outage. That of a seed
	// grows in proportion to the neighbors beyond fewNeighbors.
	fewNeighbors     = 6
	seedInterval     = 30 * time.Second
	neighborInterval = 8 * time.Minute

	// seedTTL and neighborTTL are how long a node that has neighbors searches for a contact.
	seedTTL     = time.Hour
	neighborTTL = 90 * time.Minute
	// maxReached is how often a contact is reached before the search ends. It need not become a
	// neighbor again.
	maxReached = 3
)

// An outlook says how hard a contact is searched for.
type outlook uint8

const (
	notLost      outlook = iota
	probablyDead         // a former neighbor
	expected             // a seed or a router, which is expected to return
)

// loss is the state of the search for one contact.
type loss struct {
	outlook    outlook
	lostAt     mono.Time
	searchedAt mono.Time // when the last search began, or lostAt
	jitter     float64   // scales the next interval
	failures   int       // consecutive searches that have failed
	reached    int       // consecutive searches that have succeeded
}

func (l *loss) isLost() bool { return l.outlook != notLost }

// A searcher looks for lost contacts. One search at a time waits for the dial scheduler.
type searcher struct {
	*state
	vacated addresses // which members have given up, and others may have taken over

	queued   *contact  // whose search is waiting for its turn
	gapFrom  mono.Time // the start of the current gap between searches for neighbors
	lastLoss mono.Time
	last     outlook // of the last search
	// earlierTurn is set if the last search for a neighbor was for one of the latest outage.
	earlierTurn bool
	paced       dial.Losses // the last Pace
}

func (s *searcher) countLost(o outlook) int {
	return s.contacts.count(func(c *contact) bool { return c.outlook == o })
}

// beginByKind searches for a contact that is down, if there is a reason to.
func (s *searcher) beginByKind(c *contact) {
	switch {
	case c.is(seed | router | dialed):
		s.begin(c, expected)
	case c.is(formerNeighbor | local):
		s.begin(c, probablyDead)
	}
}

// begin starts the search for a contact. If that is in progress, it only raises the outlook.
func (s *searcher) begin(c *contact, o outlook) {
	if c.outlook >= o || c.id == s.cfg.Self {
		return
	}
	switch count := s.countLost(o); {
	case count == maxLost:
		if !s.evict(o) {
			return
		}
	case count == 0 && o == probablyDead: // All its neighbors notice a loss at about the same time.
		s.gapFrom = max(s.gapFrom, s.now.Add(-time.Duration(s.random.Float64()*float64(s.gap()))))
	}
	c.loss = loss{outlook: o, lostAt: s.now, searchedAt: s.now, jitter: s.newJitter()}
	s.lastLoss = s.now
}

// evict ends the oldest search that has had its chance, and reports whether there was one.
func (s *searcher) evict(o outlook) bool {
	var oldest *contact
	for _, c := range s.contacts {
		hadChance := c.searchedAt > c.lostAt || s.now.Sub(c.lostAt) > lossSpread
		if c.outlook == o && hadChance && (oldest == nil || c.lostAt < oldest.lostAt) {
			oldest = c
		}
	}
	if oldest != nil {
		oldest.loss = loss{}
	}
	return oldest != nil
}

func (s *searcher) newJitter() float64 { return 0.9 + s.random.Float64()/5 }

func (s *searcher) gap() time.Duration { return dial.SearchGap(s.members) }

// inOutage reports whether the node has lost at least as many contacts as it has neighbors.
func (s *searcher) inOutage() bool {
	return min(len(s.contacts)-s.countLost(notLost), maxLost/2) >= s.members
}

// maySearch also holds for a node that waits for its first contact, which a dialed peer may become.
func (m *Machine) maySearch() bool {
	return m.joining || m.joined || (!m.stopped && len(m.contacts.of(dialed)) > 0)
}

func (s *searcher) poll() {
	s.expire()
	s.pace()
	if s.queued != nil {
		return
	}
	if due := s.nextDue(); due.contact != nil && s.dueOrWake(due.at) {
		s.queued = due.contact
		// Some searches get the full time, for hosts that are much slower than the others.
		s.start(due.contact, dial.Search{Priority: env.Background, Thorough: due.contact.failures%4 == 3})
	}
}

func (s *searcher) start(c *contact, r dial.Search) {
	c.searching, r.To = true, c.id
	s.do(Search{r, slices.Clone(c.listed)})
}

func (s *searcher) expire() {
	for _, c := range s.contacts {
		ttl := neighborTTL
		if c.outlook == expected {
			ttl = seedTTL
		}
		if c.isLost() && s.members > 0 && s.now.Sub(c.lostAt) > ttl {
			c.loss = loss{}
			c.forgetDialed()
		}
	}
}

// pace tells the dial scheduler of any change.
func (s *searcher) pace() {
	l := dial.Losses{Neighbors: s.members, Outage: s.inOutage()}
	for _, c := range s.contacts {
		if c.isLost() && !c.connecting {
			l.Lost = append(l.Lost, c.id)
		}
	}
	if l.Neighbors != s.paced.Neighbors || l.Outage != s.paced.Outage || !slices.Equal(l.Lost, s.paced.Lost) {
		s.paced = l
		s.do(Pace{l})
	}
}

// interval returns the mean time between the last search for c and the next.
func (s *searcher) interval(c *contact) time.Duration {
	age := c.searchedAt.Sub(c.lostAt)
	interval := max(age/4, dial.MinSearchGap) * time.Duration(max(s.members/2, 1))
	lacksSecret := c.rejects && c.is(dialed) && !c.is(seed) && !s.peers.Admitted(c.id)
	switch {
	case lacksSecret, c.unidentified && s.members > 0: // The program has dialed it for other protocols.
		return max(2*age, interval)
	case c.reached >= maxReached && s.joined: // It runs, but apparently refuses this node.
		return seedInterval
	case c.reached > 0 && (c.reached < maxReached || age < lossSpread):
		return dial.MinSearchGap
	case s.paced.Outage && age < longOutage:
		return min(interval, outageInterval)
	case s.paced.Outage:
		return longOutageFactor * outageInterval
	case c.outlook == expected: // Its other neighbors search for it too.
		return min(interval, seedInterval*time.Duration(max(s.members, fewNeighbors))/fewNeighbors)
	}
	return min(interval, neighborInterval)
}

// A dueContact is a contact, or nil, with the time of its next search.
type dueContact struct {
	contact *contact
	at      mono.Time
}

// sooner returns the one that is due first. A tie goes to b if it is b's turn.
func sooner(a, b dueContact, turnOfB bool) dueContact {
	if a.contact == nil {
		return b
	}
	if b.contact != nil && (b.at < a.at || (b.at == a.at && turnOfB)) {
		return b
	}
	return a
}

// isLatest reports whether c was lost together with the contact that was lost last.
func (s *searcher) isLatest(c *contact) bool { return s.lastLoss.Sub(c.lostAt) <= lossSpread }

// restEnd returns the end of a contact's rest. A member that is alone cannot afford one.
func (s *state) restEnd(c *contact) mono.Time {
	if s.role != Client && s.members == 0 {
		return 0
	}
	return c.restUntil
}

// firstDue returns the matching contact that is due first.
func (s *searcher) firstDue(notBefore mono.Time, matches func(*contact) bool) (first dueContact) {
	for _, c := range s.contacts {
		if c.searching || c.connecting || !matches(c) {
			continue
		}
		due := max(c.searchedAt.Add(time.Duration(c.jitter*float64(s.interval(c)))), s.restEnd(c))
		if first.contact == nil || due < first.at {
			first = dueContact{c, due}
		}
	}
	first.at = max(first.at, notBefore)
	return first
}

// nextDue returns the contact to search for next. Seeds and neighbors take turns if both are due.
// So do the neighbors of the latest outage and those lost earlier, which are more likely dead.
func (s *searcher) nextDue() dueContact {
	gap := s.gap()
	if s.gapFrom.Sub(s.lastLoss) > longOutage {
		gap = max(gap, longOutageFactor*dial.MinSearchGap)
	}
	gapEnd := max(s.now, s.gapFrom.Add(gap))
	latest := s.firstDue(gapEnd, func(c *contact) bool { return c.outlook == probablyDead && s.isLatest(c) })
	earlier := s.firstDue(gapEnd, func(c *contact) bool { return c.outlook == probablyDead && !s.isLatest(c) })
	seed := s.firstDue(s.now, func(c *contact) bool { return c.outlook == expected })
	return sooner(sooner(latest, earlier, s.earlierTurn), seed, s.last != expected)
}

// BeginSearch reports that a Search has its turn, and returns where to make a handshake. current
// has the contact's addresses. ok is false if the search is no longer needed. The owner must call
// OnSearched in either case. All but the first handshake may end after the ShortTimeout.
func (m *Machine) BeginSearch(now mono.Time, id idspace.ID, current []Address) (at []Address, ok bool) {
	m.now = now
	s, c := &m.search, m.contacts.find(id)
	if c.anonymous {
		return current[:min(len(current), maxCommonSeeds)], c.is(seed)
	}
	if c == s.queued {
		s.queued = nil
		if !c.isLost() || !m.maySearch() {
			return nil, false
		}
		c.searchedAt, c.jitter, s.last = now, s.newJitter(), c.outlook
		if c.outlook == probablyDead {
			s.gapFrom, s.earlierTurn = now, s.isLatest(c)
		}
	}
	c.addresses.update(current)
	return c.choose(now, s.vacated), true
}

// A Handshake is the result of contacting one address. An existing connection that works counts as
// a handshake without an address.
type Handshake struct {
	Address Address
	Node    Node   // zero if none has responded
	Status  Status // if none has: Silent, Closed, or Untested if nothing was sent
	Reason  string // if none has
}

// OnSearched ends a Search.
func (m *Machine) OnSearched(now mono.Time, id idspace.ID, results []Handshake) {
	m.now = now
	c := m.contacts.find(id)
	c.searching = false
	if i := slices.IndexFunc(results, func(h Handshake) bool { return h.Node.ID == id }); i >= 0 {
		at := results[i].Address
		if at.Name != "" {
			c.worked = at.Name
		}
		if at.Name != "" && c.addresses.find(at.Name) == nil { // It has taken over a vacated address.
			m.do(Learn{results[i].Node, append(slices.Clone(c.listed), at)})
		}
		c.confirming = true
		m.connect(c)
		return
	}
	for _, h := range results {
		switch {
		case !h.Node.ID.IsZero():
			m.onOtherNode(c, h.Address, h.Node)
		case h.Status == Untested:
		case c.addresses.find(h.Address.Name) != nil || c.anonymous:
			c.onNoNode(h)
		}
	}
	if c.anonymous && len(results) == 0 {
		c.status, c.reason = Silent, "it has no address that this host can dial"
	}
	if len(results) > 0 {
		c.failures, c.reached = c.failures+1, 0
	}
}

// onNoNode records a failed handshake at one of c's own addresses. A seed counts as closed only if
// all the addresses that the user has listed are.
func (c *contact) onNoNode(h Handshake) {
	if h.Status == Closed && len(c.listed) > 0 && !containsAddress(c.listed, h.Address) {
		return
	}
	if a := c.addresses.find(h.Address.Name); a != nil {
		a.closed = h.Status == Closed
	}
	c.status = h.Status
	if slices.ContainsFunc(c.addresses, func(a *address) bool { return !a.closed && !a.own && containsAddress(c.listed, a.Address) }) {
		c.status = Silent
	}
	if c.anonymous || c.reason == "" {
		c.reason = h.Reason
	}
}

// OnOtherNode reports that a dial for id has found another node at an address.
func (m *Machine) OnOtherNode(now mono.Time, id idspace.ID, at Address, other Node) {
	m.now = now
	if c := m.contacts.find(id); c != nil && containsAddress(c.listed, at) {
		m.seeds.onOtherNode(c, at, other)
	}
}

// onOtherNode handles a node that has taken over an address, as after new DHCP leases or the
// replacement of a host.
func (m *Machine) onOtherNode(c *contact, at Address, other Node) {
	if c.worked == at.Name {
		c.worked = ""
	}
	if a := c.addresses.find(at.Name); a != nil {
		a.own = other.ID == m.cfg.Self
	}
	pinned := c.pinned && c.is(seed) && !m.cfg.HasSecret
	if containsAddress(c.listed, at) && m.seeds.onOtherNode(c, at, other) {
		return
	}
	if other.ID == m.cfg.Self || m.isNeighbor(other.ID) {
		m.search.vacated.remove(at.Name)
		return
	}
	// In an open overlay, nothing would distinguish a new key from a node of an unrelated overlay.
	if m.peers.Admitted(other.ID) || (m.cfg.Private && !pinned) {
		o := m.addGuess(other.ID)
		o.worked = at.Name
		m.do(Learn{other, append(slices.Clone(o.listed), at)})
		m.connect(o)
	}
}

// onConnected concludes a search whose handshake has succeeded. If that ends an outage, the other
// lost contacts may have formed groups of their own, and become due.
func (s *searcher) onConnected(c *contact, responds bool) {
	if !c.confirming {
		return
	}
	c.confirming = false
	if !responds {
		c.failures, c.reached = c.failures+1, 0
		return
	}
	if c.reached == 0 && s.paced.Outage {
		s.gapFrom = s.now.Add(-s.gap())
		for _, other := range s.contacts {
			if other != c && other.reached == 0 {
				other.jitter = 0
			}
		}
	}
	c.failures = 0
	c.reached++
	if c.reached >= maxReached && s.members > 0 && c.problem == "" {
		c.loss, c.missed = loss{}, false
	}
}
