package links

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// A distance is the lowest RTT sample of the latest distanceSlots slots. A slot collects the
	// samples of slotLength, so a delay must affect that many samples in a row, and on a busy link
	// last for two slots, before it counts.
	distanceSlots = 3
	slotLength    = 8 * time.Second
	// maxSampleAge is the age from which a slot gives way to the next sample, however soon that comes.
	maxSampleAge = time.Minute
	// watchTime is how long a link that has become slower is sampled often, unless it recovers.
	watchTime = time.Minute
	// A distance that is in use is refreshed after as long as its samples span, within these limits.
	// One within a site can only rise, which starts a watch, so siteRefresh suffices.
	minRefresh, maxRefresh, siteRefresh = time.Second, 10 * time.Second, 30 * time.Second
	// The distances of at least maxUnlinked nodes without a link are kept, each for unlinkedTTL.
	maxUnlinked, unlinkedTTL = 512, 5 * time.Minute
)

// A distance estimates how far a node is. Noise only ever adds to an RTT, so the estimate falls at
// once, and rises only with a delay that lasts (docs/design/membership.md#distances).
type distance struct {
	slots   [distanceSlots]slot // latest first
	sampled mono.Time           // the time of the latest sample
	proven  time.Duration       // the RTT of the latest beacon

	usual      time.Duration // the highest slot before the node became slower; 0 if it has not
	watchUntil mono.Time
}

type slot struct {
	least time.Duration // 0 if the slot is empty
	began mono.Time
}

// isClearlyAbove reports whether rtt exceeds usual by enough to change a choice.
func isClearlyAbove(rtt, usual time.Duration) bool { return rtt > usual+usual/2+SiteRTT }

func (d *distance) add(rtt time.Duration, now mono.Time) {
	// Only a sample above all slots is news. Otherwise a noisy link would be watched all the time.
	highest := slices.MaxFunc(d.slots[:], func(a, b slot) int { return cmp.Compare(a.least, b.least) }).least
	switch {
	case d.isWatched(now) && !isClearlyAbove(rtt, d.usual):
		d.usual = 0
	case !d.isWatched(now) && isClearlyAbove(rtt, highest):
		d.usual, d.watchUntil = highest, now.Add(watchTime)
	}
	d.sampled = now
	if now.Sub(d.slots[0].began) < slotLength && d.slots[distanceSlots-1].isRecent(now) {
		d.slots[0].least = min(d.slots[0].least, rtt)
		return
	}
	copy(d.slots[1:], d.slots[:])
	d.slots[0] = slot{rtt, now}
}

// addUnproven adds the RTT of an acknowledgement. A neighbor can send that before the envelope has
// arrived, so it lowers the distance only as far as a beacon has proven.
func (d *distance) addUnproven(rtt time.Duration, now mono.Time) {
	sampled, floor := d.sampled, min(d.proven, d.rtt())
	d.add(max(rtt, floor), now)
	if rtt < floor { // A beacon is still needed.
		d.sampled = sampled
	}
}

func (s slot) isRecent(now mono.Time) bool { return s.least > 0 && now.Sub(s.began) <= maxSampleAge }

func (d *distance) isWatched(now mono.Time) bool { return d.usual > 0 && now < d.watchUntil }

// nearest returns the latest slot with the lowest sample.
func (d *distance) nearest() slot {
	best := d.slots[0]
	for _, s := range d.slots[1:] {
		if 0 < s.least && s.least < best.least {
			best = s
		}
	}
	return best
}

// rtt returns the distance, or 0 before the first sample.
func (d *distance) rtt() time.Duration { return d.nearest().least }

// unlinked holds the distances to the nodes without a link that have been measured most recently.
type unlinked struct{ recent, older map[idspace.ID]*distance }

func (u *unlinked) find(id idspace.ID) *distance { return cmp.Or(u.recent[id], u.older[id]) }

func (u *unlinked) add(id idspace.ID, rtt time.Duration, now mono.Time) {
	d := u.find(id)
	if d == nil || now.Sub(d.sampled) > unlinkedTTL {
		d = new(distance)
	}
	d.add(rtt, now)
	if u.recent == nil || len(u.recent) >= maxUnlinked {
		u.recent, u.older = map[idspace.ID]*distance{}, u.recent
	}
	u.recent[id] = d
}

func (t *Table) distanceTo(id idspace.ID) *distance {
	if l := t.Link(id); l != nil {
		return &l.distance
	}
	return t.unlinked.find(id)
}

// Distance is like RTT, but also knows a node without a link that has been measured lately, and
// more than once. A single sample is no better than an estimate from coordinates. Nor is a distance
// that has just risen, because no beacon would notice the end of the delay.
func (t *Table) Distance(id idspace.ID, now mono.Time) (time.Duration, bool) {
	if l := t.Link(id); l != nil {
		return l.RTT()
	}
	d := t.unlinked.find(id)
	if d == nil || d.slots[1].least == 0 || now.Sub(d.sampled) > maxSampleAge || (d.isWatched(now) && isClearlyAbove(d.rtt(), d.usual)) {
		return 0, false
	}
	return d.rtt(), true
}

// JustProbed is like Distance, for a node without a link that has responded too recently to need
// another probe.
func (t *Table) JustProbed(id idspace.ID, now mono.Time) (time.Duration, bool) {
	d := t.unlinked.find(id)
	if d == nil || t.Link(id) != nil || now.Sub(d.sampled) >= minRefresh || t.IsDisputed(id, now) {
		return 0, false
	}
	return t.Distance(id, now)
}

// IsDisputed reports whether the distance to id rests on an old sample that the latest contradicts.
// At most two further samples decide between them.
func (t *Table) IsDisputed(id idspace.ID, now mono.Time) bool {
	d := t.distanceTo(id)
	return d != nil && d.rtt() > 0 && !d.nearest().isRecent(now) && isClearlyAbove(d.slots[0].least, d.rtt())
}

// IsStale reports whether id is a neighbor whose distance needs another sample, if it is in use.
func (t *Table) IsStale(id idspace.ID, now mono.Time) bool {
	l := t.Link(id)
	if l == nil {
		return false
	}
	d, span := &l.distance, time.Duration(0)
	if oldest := d.slots[distanceSlots-1]; oldest.least > 0 {
		span = d.sampled.Sub(oldest.began)
	}
	if 0 < d.rtt() && d.rtt() <= SiteRTT {
		return now.Sub(d.sampled) >= siteRefresh
	}
	return now.Sub(d.sampled) >= min(max(span, minRefresh), maxRefresh)
}

// Watched returns the links that have lately become slower, the least recently sampled first. Only
// further samples can tell whether that lasts, and when it ends. If most links are in the site, it
// appends the new ones that seem not to be, because their samples may have met a busy join.
func (t *Table) Watched(now mono.Time) (watched []*Link) {
	inSite := 0
	for _, l := range t.all {
		if l.InSite() {
			inSite++
		}
	}
	var doubtful []*Link
	for _, l := range t.all {
		switch d := &l.distance; {
		case now.Sub(d.sampled) < minRefresh:
		case d.isWatched(now):
			watched = append(watched, l)
		case 2*inSite > len(t.all) && l.lowest > SiteRTT && d.slots[distanceSlots-1].least == 0:
			doubtful = append(doubtful, l)
		}
	}
	slices.SortStableFunc(watched, func(a, b *Link) int { return cmp.Compare(a.distance.sampled, b.distance.sampled) })
	return append(watched, doubtful...)
}
