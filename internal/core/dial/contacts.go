package dial

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// Role is the reason for which a contact is searched for.
type Role uint8

// The roles of lost contacts.
const (
	notLost  Role = iota
	Neighbor      // a former neighbor, which is usually dead
	Seed          // a node that is expected to return
)

const (
	// maxContacts bounds the table, and maxLost its lost contacts of each role.
	maxContacts = 256
	maxLost     = 20

	// The backoff after a failure doubles within these bounds.
	minBackoff = 5 * time.Second
	maxBackoff = 2 * time.Minute
	// shortBackoff is the backoff of necessary dials.
	shortBackoff = time.Second

	// The gap between two searches for neighbors lies within these bounds.
	minSearchGap = 2 * time.Second
	maxSearchGap = 2 * time.Minute
	// outageInterval is the longest time between the starts of two searches for one contact during
	// an outage. A handshake is retransmitted for three seconds of it.
	outageInterval = 8 * time.Second
	// lossSpread is the time within which a node notices all losses that have one cause.
	lossSpread = time.Minute
	// After longOutage, intervals and gaps are longOutageFactor times as long.
	longOutage       = 10 * time.Minute
	longOutageFactor = 3
	// seedInterval and neighborInterval are the longest intervals outside an outage.
	seedInterval     = 30 * time.Second
	neighborInterval = 8 * time.Minute

	// SeedTTL is how long a node that has neighbors searches for a seed.
	SeedTTL     = time.Hour
	neighborTTL = 90 * time.Minute
	// maxReached is how often a contact is reached before the search ends. It need not become a
	// neighbor again.
	maxReached = 3
)

// A contact is a node or an address that is lost, or whose last dial has failed.
type contact struct {
	id        idspace.ID
	failures  int // consecutive
	failedAt  mono.Time
	timedOut  bool // the last failure was a timeout
	requested bool // it was not that of a search

	role       Role
	lostAt     mono.Time
	searchedAt mono.Time // when the last search began, or lostAt
	jitter     float64   // scales the next interval
	searching  bool
	reached    int // consecutive searches that have succeeded
}

func (c *contact) isLost() bool { return c != nil && c.role != notLost }

func (c *contact) backsOff(now mono.Time, p env.Priority) bool {
	switch {
	case c == nil || c.failures == 0:
		return false
	case p == env.Awaited && c.timedOut: // Timeouts limit their own rate.
		return false
	case p > env.Optional:
		return c.requested && now.Sub(c.failedAt) < shortBackoff
	}
	return now.Sub(c.failedAt) < min(minBackoff<<min(c.failures-1, 8), maxBackoff)
}

// contacts is the table of contacts, with the state of the search for the lost ones.
type contacts struct {
	random    *rand.Rand
	all       []*contact // oldest first
	neighbors int

	gapFrom  mono.Time // the start of the current gap between searches for neighbors
	lastLoss mono.Time
	lastRole Role // of the last search
	// earlierTurn is set if the last search for a neighbor was for one of the latest outage.
	earlierTurn bool
}

func (t *contacts) find(id idspace.ID) *contact {
	for _, c := range t.all {
		if c.id == id {
			return c
		}
	}
	return nil
}

func (t *contacts) findOrAdd(id idspace.ID) *contact {
	if c := t.find(id); c != nil {
		return c
	}
	if len(t.all) == maxContacts {
		t.evict(func(c *contact) bool { return !c.isLost() })
	}
	c := &contact{id: id}
	t.all = append(t.all, c)
	return c
}

// evict removes the oldest contact that matches, and reports whether there was one.
func (t *contacts) evict(matches func(*contact) bool) bool {
	i := slices.IndexFunc(t.all, matches)
	if i >= 0 {
		t.all = slices.Delete(t.all, i, i+1)
	}
	return i >= 0
}

func (t *contacts) remove(id idspace.ID) {
	t.all = slices.DeleteFunc(t.all, func(c *contact) bool { return c.id == id })
}

func (t *contacts) count(r Role) (n int) {
	for _, c := range t.all {
		if c.role == r {
			n++
		}
	}
	return n
}

func (t *contacts) expire(now mono.Time) {
	t.all = slices.DeleteFunc(t.all, func(c *contact) bool {
		switch c.role {
		case Seed:
			return t.neighbors > 0 && now.Sub(c.lostAt) > SeedTTL
		case Neighbor:
			return t.neighbors > 0 && now.Sub(c.lostAt) > neighborTTL
		}
		return now.Sub(max(c.failedAt, c.searchedAt)) > 2*maxBackoff
	})
}

func (t *contacts) search(now mono.Time, id idspace.ID, r Role) {
	c := t.findOrAdd(id)
	if c.role >= r {
		return
	}
	hadChance := func(o *contact) bool {
		return o.role == r && (o.searchedAt > o.lostAt || now.Sub(o.lostAt) > lossSpread)
	}
	switch count := t.count(r); {
	case count == maxLost:
		if !t.evict(hadChance) {
			return
		}
	case count == 0 && r == Neighbor: // All its neighbors notice a loss at about the same time.
		t.gapFrom = max(t.gapFrom, now.Add(-time.Duration(t.random.Float64()*float64(t.searchGap()))))
	}
	c.role, c.lostAt, c.searchedAt, c.jitter = r, now, now, t.newJitter()
	t.lastLoss = now
}

func (t *contacts) newJitter() float64 { return 0.9 + t.random.Float64()/5 }

// searchGap returns the time between two searches for neighbors. All nodes on one side of a
// partition search, and one success is enough, so the more remain, the less each has to do.
func (t *contacts) searchGap() time.Duration {
	return min(minSearchGap+time.Duration(t.neighbors*t.neighbors)*time.Second/4, maxSearchGap)
}

// inOutage reports whether the node has lost at least as many contacts as it has neighbors.
func (t *contacts) inOutage() bool {
	return min(len(t.all)-t.count(notLost), maxLost/2) >= t.neighbors
}

// interval returns the mean time between the last search for c and the next.
func (t *contacts) interval(c *contact) time.Duration {
	age := c.searchedAt.Sub(c.lostAt)
	interval := max(age/4, minSearchGap) * time.Duration(max(t.neighbors/2, 1))
	switch {
	case c.reached >= maxReached: // It runs, but apparently refuses this node.
		return seedInterval
	case c.reached > 0:
		return minSearchGap
	case t.inOutage() && age < longOutage:
		return min(interval, outageInterval)
	case t.inOutage():
		return longOutageFactor * outageInterval
	case c.role == Seed:
		return min(interval, seedInterval)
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
	if a.contact == nil || b.contact != nil && (b.at < a.at || b.at == a.at && turnOfB) {
		return b
	}
	return a
}

// isLatest reports whether c was lost together with the contact that was lost last.
func (t *contacts) isLatest(c *contact) bool { return t.lastLoss.Sub(c.lostAt) <= lossSpread }

// firstDue returns the matching contact that is due first.
func (t *contacts) firstDue(notBefore mono.Time, matches func(*contact) bool) (first dueContact) {
	for _, c := range t.all {
		if c.searching || !matches(c) {
			continue
		}
		due := c.searchedAt.Add(time.Duration(c.jitter * float64(t.interval(c))))
		if first.contact == nil || due < first.at {
			first = dueContact{c, due}
		}
	}
	first.at = max(first.at, notBefore)
	return first
}

// nextSearch returns the contact to search for next. Seeds and neighbors take turns if both are
// due. So do the neighbors of the latest outage and those lost earlier, which are more likely dead.
func (t *contacts) nextSearch(now mono.Time) dueContact {
	gap := t.searchGap()
	if t.gapFrom.Sub(t.lastLoss) > longOutage {
		gap = max(gap, longOutageFactor*minSearchGap)
	}
	gapEnd := max(now, t.gapFrom.Add(gap))
	latest := t.firstDue(gapEnd, func(c *contact) bool { return c.role == Neighbor && t.isLatest(c) })
	earlier := t.firstDue(gapEnd, func(c *contact) bool { return c.role == Neighbor && !t.isLatest(c) })
	seed := t.firstDue(now, func(c *contact) bool { return c.role == Seed })
	return sooner(sooner(latest, earlier, t.earlierTurn), seed, t.lastRole != Seed)
}

func (t *contacts) beginSearch(now mono.Time, id idspace.ID) {
	c := t.find(id)
	c.searching, c.searchedAt, c.jitter = true, now, t.newJitter()
	t.lastRole = c.role
	if c.role == Neighbor {
		t.gapFrom, t.earlierTurn = now, t.isLatest(c)
	}
}

// record updates a contact with the result of a dial.
func (t *contacts) record(now mono.Time, d *Dial, r Result) {
	c := t.find(d.To)
	if c == nil && (d.Search || !r.failed()) {
		return
	}
	c = t.findOrAdd(d.To)
	c.searching = c.searching && !d.Search
	switch {
	case r.failed():
		c.failures++
		c.failedAt, c.timedOut, c.requested, c.reached = now, r == TimedOut, !d.Search, 0
	case r != Canceled && d.Search:
		t.found(now, c)
	case r != Canceled:
		c.failures = 0
	}
}

// found handles a search that has reached c. If that ends an outage, the other lost contacts may
// have formed groups of their own, and become due.
func (t *contacts) found(now mono.Time, c *contact) {
	if c.reached == 0 && t.inOutage() {
		t.gapFrom = now.Add(-t.searchGap())
		for _, other := range t.all {
			if other != c && other.reached == 0 {
				other.jitter = 0
			}
		}
	}
	c.failures = 0
	c.reached++
	if c.reached >= maxReached && t.neighbors > 0 {
		c.role = notLost
	}
}
