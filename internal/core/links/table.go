package links

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Table holds the links of one node.
type Table struct {
	cfg     Config
	all     []*Link              // in order of ID
	byID    idspace.Index[*Link] // the same
	most    int                  // the highest Count so far
	recent  []death              // see AddDeath
	silence mono.Time            // when a neighbor last went silent, 0 if none has
	alarm   mono.Time            // when many nodes last seemed to have died at once, 0 if never
	deaths  uint64               // how many neighbors were found dead so far
	closed  uint64               // how many links were closed so far

	lifetime time.Duration // see Lifetime
	longLife time.Duration // see LongLifetime
	stretch  int           // see SetStretch

	place  place
	uplink uplink
}

// New returns an empty table. cfg must be valid.
func New(cfg Config) *Table {
	return &Table{cfg: cfg}
}

// Count returns how many links there are, at most Cap.
func (t *Table) Count() int { return len(t.all) }

// Most returns the highest Count so far.
func (t *Table) Most() int { return t.most }

// Cap returns the most links there may be.
func (t *Table) Cap() int { return t.cfg.Cap }

// Link returns the link to id, nil if there is none. Only heartbeat may change it.
func (t *Table) Link(id idspace.ID) *Link { return t.byID.Find(id) }

// find returns the index in all of the link to id, or where it would be.
func (t *Table) find(id idspace.ID) (at int, ok bool) {
	return slices.BinarySearchFunc(t.all, id, func(l *Link, id idspace.ID) int { return idspace.Compare(l.ID, id) })
}

// ByRef returns the link that a short reference means, nil if there is none or the neighbor has
// restarted since.
func (t *Table) ByRef(r wire.Ref) *Link {
	if l := t.byID.FindPrefix(r.Prefix); l != nil && wire.RefTo(l.ID, l.Generation) == r {
		return l
	}
	return nil
}

// ByPrefix returns the neighbor whose identifier begins with r, if there is one.
func (t *Table) ByPrefix(r wire.ServerRef) (id idspace.ID, ok bool) {
	if l := t.byID.FindPrefix(r); l != nil {
		return l.ID, true
	}
	return id, false
}

// Linked reports whether there is a link to id.
func (t *Table) Linked(id idspace.ID) bool { return t.Link(id) != nil }

// Suspect reports whether id is a neighbor that is suspected.
func (t *Table) Suspect(id idspace.ID) bool {
	l := t.Link(id)
	return l != nil && l.Suspect
}

// RTT returns the smoothed round-trip time to id, if it has been measured.
func (t *Table) RTT(id idspace.ID) (time.Duration, bool) {
	if l := t.Link(id); l != nil {
		return l.RTT()
	}
	return 0, false
}

// Timeout returns how long to wait for an acknowledgement from id.
func (t *Table) Timeout(id idspace.ID) time.Duration {
	if l := t.Link(id); l != nil {
		return min(t.Stretched(t.ProbeTimeout(id))<<l.backoff, t.cfg.MaxTimeout)
	}
	return t.cfg.FirstTimeout
}

// SetStretch makes all waits of this node 1+more times as long, because it is slow itself.
// Heartbeat sets it to its local health (Lifeguard).
func (t *Table) SetStretch(more int) { t.stretch = more }

// Stretched returns how long to wait instead of d while this node is slow itself.
func (t *Table) Stretched(d time.Duration) time.Duration { return d * time.Duration(1+t.stretch) }

// ProbeTimeout is Timeout without the doubling and the stretching. Probes that doubled their wait
// would find dead neighbors too late.
func (t *Table) ProbeTimeout(id idspace.ID) time.Duration {
	l := t.Link(id)
	switch {
	case l == nil:
		return t.cfg.FirstTimeout
	case l.srtt == 0:
		return t.withQueue(t.estimatedTimeout(l), 0)
	}
	return t.withQueue(l.timeout(&t.cfg), l.least)
}

// withQueue lengthens the timeout of a link, whose shortest round trip is least, to what answers
// of all links have lately had to wait. The samples of one link are too few to follow a queue that
// grows.
func (t *Table) withQueue(timeout, least time.Duration) time.Duration {
	return min(max(timeout, least+t.uplink.longWait()+t.cfg.Slack), t.cfg.MaxTimeout)
}

// All returns the links in order of ID. The caller must neither keep nor change the slice.
func (t *Table) All() []*Link { return t.all }

// Lifetime returns how long a neighbor lives on average, as heartbeat has measured it; 0 while it
// has not watched for long enough.
func (t *Table) Lifetime() time.Duration { return t.lifetime }

// SetLifetime sets what Lifetime returns.
func (t *Table) SetLifetime(d time.Duration) { t.lifetime = d }

// LongLifetime is Lifetime where it may be longer than an hour. Such a figure says how calm the
// overlay was, and not that the next neighbor will not die soon.
func (t *Table) LongLifetime() time.Duration { return t.longLife }

// SetLongLifetime sets what LongLifetime returns, and the same for Lifetime, an hour at most.
func (t *Table) SetLongLifetime(d time.Duration) {
	t.longLife, t.lifetime = d, min(d, time.Hour)
}

// shortLife is the Lifetime below which it does not pay to prepare for the death of a neighbor,
// because the replacement dies too early as well (docs/adr/0014-backups-where-neighbors-last.md).
const shortLife = 5 * time.Minute

// ShortLived reports whether neighbors live for less than shortLife.
func (t *Table) ShortLived() bool { return t.lifetime > 0 && t.lifetime < shortLife }

// LikelyAlive reports whether id is a measured neighbor that is likely alive.
func (t *Table) LikelyAlive(id idspace.ID, now mono.Time) bool {
	l := t.Link(id)
	return l != nil && l.srtt > 0 && !l.Suspect && t.LikelySince(l.Heard, now)
}

// LikelySince reports whether a node that lived at the given time is likely alive: by the lifetime
// of neighbors, it has died since with a chance of 1 % at most.
func (t *Table) LikelySince(lived, now mono.Time) bool {
	return t.lifetime == 0 || now.Sub(lived) <= t.lifetime/100
}

// Doors returns the neighbors that reach this node soonest, packed, the nearest first and at most
// so many. Both sides use the links to them, so both know how long the link takes and that the
// other lives.
func (t *Table) Doors(most int) (packed []byte) {
	both := slices.DeleteFunc(slices.Clone(t.all), func(l *Link) bool {
		return l.Mine == wire.Use_USE_NONE || l.Theirs == wire.Use_USE_NONE || l.Suspect || l.srtt == 0
	})
	slices.SortStableFunc(both, func(a, b *Link) int { return cmp.Compare(a.srtt, b.srtt) })
	for _, l := range both[:min(most, len(both))] {
		r := wire.ServerRefTo(l.ID)
		packed = append(packed, r[:]...)
	}
	return packed
}

// Heard returns when the last message came from id, if it is a neighbor and not suspected.
func (t *Table) Heard(id idspace.ID) (at mono.Time, ok bool) {
	if l := t.Link(id); l != nil && !l.Suspect {
		return l.Heard, true
	}
	return 0, false
}

// Sample takes a measured round trip to id into account.
func (t *Table) Sample(id idspace.ID, rtt time.Duration) {
	if l := t.Link(id); l != nil {
		l.sample(rtt)
	}
}

// BackOff doubles the timeout of id until the next sample.
func (t *Table) BackOff(id idspace.ID) {
	if l := t.Link(id); l != nil {
		l.backoff = min(l.backoff+1, maxBackoff)
	}
}

// RoomFor reports whether a link to id for a use fits into the table, and which link has to give
// way for it, if one has to. by says which side has that use. Links that only the neighbors use
// take no more than half of the table from links that this node uses.
func (t *Table) RoomFor(id idspace.ID, use wire.Use, by Side) (victim *Link, ok bool) {
	if len(t.all) < t.cfg.Cap || t.Linked(id) {
		return nil, true
	}
	onlyTheirs := 0
	for _, l := range t.all {
		if l.onlyTheirs() {
			onlyTheirs++
		}
	}
	for _, l := range t.all {
		if by == Theirs && 2*onlyTheirs >= t.cfg.Cap && !l.onlyTheirs() {
			continue
		}
		if l.Worth() < use && (victim == nil || yieldsBefore(l, victim)) {
			victim = l
		}
	}
	return victim, victim != nil
}

// yieldsBefore reports whether a gives way rather than b: it is worth less, or as much and is
// farther.
func yieldsBefore(a, b *Link) bool {
	if a.Worth() != b.Worth() {
		return a.Worth() < b.Worth()
	}
	return a.srtt > b.srtt
}

// TakesClient reports whether this node can be the router of a client: it is already, or has room
// for another client.
func (t *Table) TakesClient(client idspace.ID) bool {
	return t.IsClient(client) || t.Clients() < t.cfg.Clients
}

// Clients counts the clients that use this node as a router.
func (t *Table) Clients() (n int) {
	for _, l := range t.all {
		if l.Client {
			n++
		}
	}
	return n
}

// IsClient reports whether id is a client of this node.
func (t *Table) IsClient(id idspace.ID) bool {
	l := t.Link(id)
	return l != nil && l.Client
}

// Open returns the link to id, a new one if there was none. The caller has asked RoomFor and gives
// the link a use at once.
func (t *Table) Open(id idspace.ID) *Link {
	if l := t.Link(id); l != nil {
		return l
	}
	l := &Link{ID: id}
	at, _ := t.find(id)
	t.all = slices.Insert(t.all, at, l)
	t.byID.Set(l)
	t.most = max(t.most, len(t.all))
	return l
}

// Close removes the link to id.
func (t *Table) Close(id idspace.ID) {
	at, ok := t.find(id)
	if !ok {
		return
	}
	t.closed++
	t.all = slices.Delete(t.all, at, at+1)
	t.byID.Delete(id)
}

// Closed counts the links closed so far.
func (t *Table) Closed() uint64 { return t.closed }

// Expired lists the links whose use by the neighbor was not renewed in time.
func (t *Table) Expired(now mono.Time) (late []*Link) {
	for _, l := range t.all {
		if l.Theirs != wire.Use_USE_NONE && l.Until.Before(now) {
			late = append(late, l)
		}
	}
	return late
}

// Check returns the first broken invariant.
func (t *Table) Check() error {
	if len(t.all) > t.cfg.Cap || len(t.all) != t.byID.Len() {
		return fmt.Errorf("links: %d, %d by ID, cap %d", len(t.all), t.byID.Len(), t.cfg.Cap)
	}
	for i, l := range t.all {
		if i > 0 && idspace.Compare(t.all[i-1].ID, l.ID) >= 0 {
			return fmt.Errorf("links: %s out of order", l.ID.Short())
		}
		if t.Link(l.ID) != l {
			return fmt.Errorf("links: %s is not found by its ID", l.ID.Short())
		}
		if l.Worth() == wire.Use_USE_NONE {
			return fmt.Errorf("links: neither side uses %s", l.ID.Short())
		}
	}
	return nil
}
