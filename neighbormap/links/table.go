package links

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Table holds the links of one node.
type Table struct {
	Barred Bars // the nodes that are not admitted

	cfg           Config
	all           []*Link              // sorted by ID
	byID          idspace.Index[*Link] // index of the links in all
	peak          int                  // highest Count so far
	recent        []death              // recent neighbor deaths; see AddDeath
	refuted       []death              // see RefuteDeath
	lastSuspicion mono.Time            // when a neighbor was last suspected; 0 if never
	alarm         mono.Time            // time of the last mass-failure alarm; 0 if never
	deaths        uint64               // total number of neighbors found dead
	closed        uint64               // total number of links closed

	lifetime     time.Duration // see Lifetime
	longLifetime time.Duration // see LongLifetime
	stretch      int           // see SetStretch

	place    place
	uplink   uplink
	unlinked unlinked
}

// New returns an empty table. cfg must be valid.
func New(cfg Config) *Table {
	return &Table{cfg: cfg}
}

// Count returns the current number of links, including those to clients.
func (t *Table) Count() int { return len(t.all) }

// Members returns the number of links that count against Cap.
func (t *Table) Members() (n int) {
	for _, l := range t.all {
		if !l.onlyClient() {
			n++
		}
	}
	return n
}

// Most returns the peak number of links so far.
func (t *Table) Most() int { return t.peak }

// Cap returns the maximum number of links to members.
func (t *Table) Cap() int { return t.cfg.Cap }

// MaxClients returns the maximum number of links to clients.
func (t *Table) MaxClients() int { return t.cfg.Clients }

// Link returns the link to id, or nil if there is none. Only package heartbeat may modify it.
func (t *Table) Link(id idspace.ID) *Link { return t.byID.Find(id) }

// find returns the index of id's link in t.all, or the index at which to insert it.
func (t *Table) find(id idspace.ID) (at int, ok bool) {
	return slices.BinarySearchFunc(t.all, id, func(l *Link, id idspace.ID) int { return idspace.Compare(l.ID, id) })
}

// ByRef returns the link that the short reference r refers to. It returns nil if there is no such
// link or the generations differ.
func (t *Table) ByRef(r wire.Ref) *Link {
	if l := t.byID.FindPrefix(r.Prefix); l != nil && wire.RefTo(l.ID, l.Generation) == r {
		return l
	}
	return nil
}

// ByPrefix returns the ID of the neighbor whose ID starts with r, if there is one.
func (t *Table) ByPrefix(r wire.ServerRef) (id idspace.ID, ok bool) {
	if l := t.byID.FindPrefix(r); l != nil {
		return l.ID, true
	}
	return id, false
}

// Linked reports whether there is a link to id.
func (t *Table) Linked(id idspace.ID) bool { return t.Link(id) != nil }

// Suspect reports whether id is a suspected neighbor.
func (t *Table) Suspect(id idspace.ID) bool {
	l := t.Link(id)
	return l != nil && l.Suspect
}

// RTT returns the distance to neighbor id, or false if it has not been measured.
func (t *Table) RTT(id idspace.ID) (time.Duration, bool) {
	if l := t.Link(id); l != nil {
		return l.RTT()
	}
	return 0, false
}

// SmoothedRTT returns how long responses from neighbor id usually take, or false if that has not
// been measured. It follows every delay, so it suits timeouts, but no ranking.
func (t *Table) SmoothedRTT(id idspace.ID) (time.Duration, bool) {
	if l := t.Link(id); l != nil {
		return l.srtt, l.srtt > 0
	}
	return 0, false
}

// Timeout returns how long to wait for an acknowledgement from id.
func (t *Table) Timeout(id idspace.ID) time.Duration {
	if l := t.Link(id); l != nil {
		return min(t.Stretched(t.ProbeTimeout(id))<<l.backoff, MaxTimeout)
	}
	return FirstTimeout
}

// SetStretch multiplies all timeouts by 1+more. Package heartbeat passes its local health score
// (Lifeguard), which rises when this node is slow, so that a slow node waits longer for its peers.
func (t *Table) SetStretch(more int) { t.stretch = more }

// Stretched returns the timeout d scaled by the factor set with SetStretch.
func (t *Table) Stretched(d time.Duration) time.Duration { return d * time.Duration(1+t.stretch) }

// ProbeTimeout returns how long to wait for id's response to a beacon. It is like Timeout, but
// without the SetStretch factor and without exponential backoff. Backoff would delay the detection
// of dead neighbors too much.
func (t *Table) ProbeTimeout(id idspace.ID) time.Duration {
	l := t.Link(id)
	switch {
	case l == nil:
		return FirstTimeout
	case l.srtt == 0:
		return t.withQueue(t.estimatedTimeout(l), 0)
	}
	return t.withQueue(l.timeout(), l.minRTT)
}

// withQueue raises timeout, if necessary, to cover a link's minimum RTT plus the current queueing
// delay. The delay is estimated across all links, because a single link has too few samples to
// track a growing queue.
func (t *Table) withQueue(timeout, minRTT time.Duration) time.Duration {
	return min(max(timeout, minRTT+t.uplink.upperBound()+Slack), MaxTimeout)
}

// All returns the links in ID order. The caller must not retain or modify the slice.
func (t *Table) All() []*Link { return t.all }

// Lifetime returns heartbeat's estimate of the mean neighbor lifetime, capped at an hour. It
// returns 0 until there is an estimate.
func (t *Table) Lifetime() time.Duration { return t.lifetime }

// SetLifetime sets the value that Lifetime returns.
func (t *Table) SetLifetime(d time.Duration) { t.lifetime = d }

// LongLifetime is like Lifetime, but is not capped at an hour. A larger value describes past
// stability; it does not promise that no neighbor will fail soon.
func (t *Table) LongLifetime() time.Duration { return t.longLifetime }

// SetLongLifetime sets LongLifetime to d, and Lifetime to d capped at an hour.
func (t *Table) SetLongLifetime(d time.Duration) {
	t.longLifetime, t.lifetime = d, min(d, time.Hour)
}

// shortLifetime is the mean neighbor lifetime below which churn counts as high. Backups in the
// neighbor map are then not worth their cost, because a backup dies about as soon as the neighbor
// that it would replace (docs/design/membership.md#high-churn).
const shortLifetime = 5 * time.Minute

// ShortLived reports whether churn is high: the estimated Lifetime is below shortLifetime.
func (t *Table) ShortLived() bool { return t.lifetime > 0 && t.lifetime < shortLifetime }

// AllWithin reports whether no neighbor is suspected or has only RTT samples above limit.
func (t *Table) AllWithin(limit time.Duration) bool {
	return !slices.ContainsFunc(t.all, func(l *Link) bool { return l.Suspect || l.lowest > limit })
}

// MostWithin reports whether at most a quarter of the neighbors has only RTT samples above limit.
// Unlike AllWithin, it does not change when load slows a link down.
func (t *Table) MostWithin(limit time.Duration) bool {
	far := 0
	for _, l := range t.all {
		if l.lowest > limit {
			far++
		}
	}
	return 4*far <= len(t.all)
}

// LikelyAlive reports whether neighbor id is very probably alive: it is not suspected, its RTT has
// been measured, and its last message is recent (see LikelySince).
func (t *Table) LikelyAlive(id idspace.ID, now mono.Time) bool {
	l := t.Link(id)
	return l != nil && l.srtt > 0 && !l.Suspect && t.LikelySince(l.Heard, now)
}

// LikelySince reports whether a node that was alive at time lived is probably still alive: given
// the mean neighbor lifetime, its chance of having died since is at most 1%.
func (t *Table) LikelySince(lived, now mono.Time) bool {
	return t.lifetime == 0 || now.Sub(lived) <= t.lifetime/100
}

// Doors returns packed references to this node's relay neighbors, through which other nodes can
// reach it in two hops. They are up to limit neighbors with the lowest RTT, closest first. Only
// links that both sides use qualify, because only then do both ends monitor the RTT and each
// other's liveness.
func (t *Table) Doors(limit int) (packed []byte) {
	both := slices.DeleteFunc(slices.Clone(t.all), func(l *Link) bool {
		return !l.UsedByUs() || !l.UsedByPeer() || l.Suspect || l.srtt == 0
	})
	slices.SortStableFunc(both, func(a, b *Link) int { return cmp.Compare(a.distance.rtt(), b.distance.rtt()) })
	for _, l := range both[:min(limit, len(both))] {
		r := wire.ServerRefTo(l.ID)
		packed = append(packed, r[:]...)
	}
	return packed
}

// Heard returns the time of the last message from id. ok is false unless id is an unsuspected
// neighbor.
func (t *Table) Heard(id idspace.ID) (at mono.Time, ok bool) {
	if l := t.Link(id); l != nil && !l.Suspect {
		return l.Heard, true
	}
	return 0, false
}

// Sample adds an RTT to the timeout of id's link, and makes it the link's distance. It is for a
// link whose RTT is known without a measurement, as in a simulation.
func (t *Table) Sample(id idspace.ID, rtt time.Duration) {
	if l := t.Link(id); l != nil {
		rtt = max(rtt, time.Microsecond)
		l.backoff, l.distance.proven = 0, rtt
		l.sample(rtt)
		for i := range l.distance.slots {
			l.distance.slots[i].least = rtt
		}
	}
}

// Answered records that the response to a beacon for id has taken rtt.
func (t *Table) Answered(id idspace.ID, rtt time.Duration, now mono.Time) {
	rtt = max(rtt, time.Microsecond)
	if l := t.Link(id); l != nil {
		l.distance.proven = rtt
		t.Acked(id, rtt, now)
	} else {
		t.unlinked.add(id, rtt, now)
	}
}

// Acked records that neighbor id has acknowledged an envelope after rtt. It updates the link's
// distance and timeout, and the estimate of the uplink delay.
func (t *Table) Acked(id idspace.ID, rtt time.Duration, now mono.Time) {
	rtt = max(rtt, time.Microsecond)
	l := t.Link(id)
	if l == nil {
		return
	}
	if l.minRTT > 0 {
		t.uplink.add(max(rtt-l.minRTT, 0), now)
	}
	l.backoff = 0
	l.sample(rtt)
	l.distance.addUnproven(rtt, now)
}

// BackOff doubles the timeout for id until the next RTT sample.
func (t *Table) BackOff(id idspace.ID) {
	if l := t.Link(id); l != nil {
		l.backoff = min(l.backoff+1, maxBackoff)
	}
}

// RoomFor reports whether the table can hold a link to the member id with the given use. by says
// which side requests the link. If the table is full, victim is the link to evict first.
//
// Neighbors cannot crowd out this node's own links: once half of the table consists of links that
// only the neighbor uses, a neighbor's request can evict only such links.
func (t *Table) RoomFor(id idspace.ID, use wire.Use, by Side) (victim *Link, ok bool) {
	if l := t.Link(id); (l != nil && !l.onlyClient()) || t.Members() < t.cfg.Cap {
		return nil, true
	}
	onlyTheirs := 0
	for _, l := range t.all {
		if l.onlyTheirs() && !l.onlyClient() {
			onlyTheirs++
		}
	}
	for _, l := range t.all {
		if l.onlyClient() || (by == Theirs && 2*onlyTheirs >= t.cfg.Cap && !l.onlyTheirs()) {
			continue
		}
		if l.Worth() < use && (victim == nil || evictsBefore(l, victim)) {
			victim = l
		}
	}
	return victim, victim != nil
}

// evictsBefore reports whether a should be evicted before b: a has a lower worth, or the same worth
// and a higher RTT.
func evictsBefore(a, b *Link) bool {
	if a.Worth() != b.Worth() {
		return a.Worth() < b.Worth()
	}
	return a.distance.rtt() > b.distance.rtt()
}

// TakesClient reports whether this node can act as router for the client: it already does, or it is
// below its client limit.
func (t *Table) TakesClient(client idspace.ID) bool {
	return t.IsClient(client) || t.Clients() < t.cfg.Clients
}

// Clients returns the number of clients that use this node as a router.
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

// Open returns the link to id, creating it if necessary. The caller must have checked RoomFor, and
// must give a new link a use immediately.
func (t *Table) Open(id idspace.ID) *Link {
	if l := t.Link(id); l != nil {
		return l
	}
	l := &Link{ID: id}
	at, _ := t.find(id)
	t.all = slices.Insert(t.all, at, l)
	t.byID.Set(l)
	t.peak = max(t.peak, len(t.all))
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

// Closed returns the total number of links closed so far.
func (t *Table) Closed() uint64 { return t.closed }

// Expired returns the links whose backpointer has expired.
func (t *Table) Expired(now mono.Time) (late []*Link) {
	for _, l := range t.all {
		if l.UsedByPeer() && l.Until.Before(now) {
			late = append(late, l)
		}
	}
	return late
}

// Check returns an error for the first violated invariant of the table.
func (t *Table) Check() error {
	if t.Members() > t.cfg.Cap || len(t.all) != t.byID.Len() {
		return fmt.Errorf("links: %d in the list, %d in the index, cap %d", len(t.all), t.byID.Len(), t.cfg.Cap)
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

// Bars reports whether any of the concatenated IDs in a message from a neighbor, or from this node,
// is not admitted. A nil Bars admits all.
type Bars func(from idspace.ID, ids []byte) bool

// HasAny calls b, unless it is nil.
func (b Bars) HasAny(from idspace.ID, ids []byte) bool { return b != nil && b(from, ids) }

// maxHubMembers is the number of linked members up to which an overlay may depend on one hub.
const maxHubMembers = 48

// MayHaveHub reports whether the overlay is so small that one neighbor may reach all members. In a
// larger one, no single neighbor is believed about the fate of every other.
func (t *Table) MayHaveHub() bool { return t.Members() <= maxHubMembers }

// CompactRTT is the highest unloaded RTT to any neighbor in a compact overlay.
const CompactRTT = 10 * time.Millisecond

// InCompactReach reports whether neighbor id has no RTT samples, or one within CompactRTT.
func (t *Table) InCompactReach(id idspace.ID) bool {
	l := t.Link(id)
	return l != nil && l.lowest <= CompactRTT
}
