package service

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

const (
	// minSessions is the number of working replicas with which a pool keeps sessions, however far they
	// are. It keeps up to as many again that lookups no longer list.
	minSessions = 16
	// remeasureAfter is how long a replica that has turned out to be far is assumed to stay so.
	remeasureAfter = 30 * time.Minute
	// probeInterval is the time in which a pool measures up to minSessions spares, unless it has a
	// replica within localRTT.
	probeInterval = 500 * time.Millisecond
	localRTT      = 2500 * time.Microsecond
)

// A candidate is a published replica that the dialer may use.
type candidate struct {
	peer.AddrInfo
	zone     string
	match    int
	weight   int
	rtt      time.Duration
	measured time.Time // zero if rtt is only a lookup's estimate
}

// candidates returns the usable replicas among those found, the most promising first. Each client
// orders equally near ones differently.
func (p *pool) candidates(found ...tapestry.Replica) (all []candidate) {
	d := p.dialer
	for _, f := range found {
		if f.ID == d.node.ID() {
			f.Peer = peer.AddrInfo{ID: d.self}
			f.Zone = d.home
		}
		match, within := replicas.ZoneMatch(d.zone, f.Zone)
		// The peer differs from the node if that publishes for guests, which cannot be replicas.
		_, isPinned := d.pinned[f.ID]
		if tapestry.NodeIDFromPeer(f.Peer.ID) == f.ID && (d.pinned == nil || isPinned) && (within || !d.local) {
			all = append(all, candidate{AddrInfo: f.Peer, zone: f.Zone, match: match, weight: f.Weight, rtt: f.RTT})
		}
	}
	if len(all) == 0 {
		return nil
	}
	near := replicas.EstimateLimit(slices.MinFunc(all, func(a, b candidate) int { return cmp.Compare(a.rtt, b.rtt) }).rtt)
	home := func(c candidate) int {
		match, _ := replicas.ZoneMatch(d.home, c.zone)
		return match
	}
	slices.SortFunc(all, func(a, b candidate) int {
		return cmp.Or(min(b.weight, 1)-min(a.weight, 1), b.match-a.match, home(b)-home(a), cmp.Compare(max(a.rtt, near), max(b.rtt, near)),
			cmp.Compare(p.score(b.ID), p.score(a.ID)))
	})
	return all
}

// score returns the rendezvous hash of this client and a replica.
func (p *pool) score(id peer.ID) uint64 {
	sum := sha256.Sum256([]byte(p.dialer.self + id))
	return binary.BigEndian.Uint64(sum[:])
}

// find returns the replica with the given ID, or nil.
func (p *pool) find(id peer.ID) *replica {
	for _, r := range p.picker.Replicas {
		if r.id == id {
			return r
		}
	}
	return nil
}

// add adds a replica to the picker, or updates it.
func (p *pool) add(c candidate) *replica {
	r := p.replica(c.ID)
	r.setAddrs(c.Addrs)
	r.zone = c.zone
	r.Match = c.match
	r.estimate = c.rtt
	r.SetWeight(c.weight)
	r.Score = p.score(c.ID)
	if i := p.spareIndex(c.ID); i >= 0 {
		p.spares = slices.Delete(p.spares, i, i+1)
		r.listed = true
	}
	return r
}

func (p *pool) spareIndex(id peer.ID) int {
	return slices.IndexFunc(p.spares, func(c candidate) bool { return c.ID == id })
}

// addFound updates the picker's replicas from a lookup, and adds up to minSessions new ones. It
// returns those, and the remaining candidates.
func (p *pool) addFound(found []tapestry.Replica) (added map[*replica]bool, spares []candidate) {
	added = map[*replica]bool{}
	candidates := p.candidates(found...)
	room := minSessions
	for _, c := range candidates {
		r := p.find(c.ID)
		switch i := p.spareIndex(c.ID); {
		case i >= 0:
			c.rtt = p.spares[i].rtt
			c.measured = p.spares[i].measured
			spares = append(spares, c)
		case r != nil && r.listed:
			added[p.add(c)] = true
		case r != nil || room > 0:
			added[p.add(c)] = true
			room--
		default:
			spares = append(spares, c)
		}
	}
	if len(found) > len(candidates) && !p.dialer.local { // Others may have crowded out the pinned ones.
		for _, id := range p.dialer.pinned {
			if id == "" {
				continue
			}
			r := p.replica(id)
			r.Score = p.score(id)
			added[r] = true
		}
	}
	return added, spares
}

// setListed records which replicas are published. One that is no longer listed is kept while its
// session works: a replica that shuts down says so itself, so the lookup may be at fault.
func (p *pool) setListed(found []tapestry.Replica) {
	listed, spares := p.addFound(found)
	p.spares = spares
	if len(spares) > 0 {
		p.scheduleProbes()
	}
	unlisted := 0
	for _, r := range p.picker.Replicas {
		if r.listed != listed[r] {
			r.listed = listed[r]
			r.wake.Notify()
		}
		if !r.listed && r.link != nil {
			unlisted++
			if unlisted > minSessions && r.InFlight() == 0 {
				r.link.retire()
			}
		}
	}
}

// replenish adds spares until minSessions replicas work, or are being tried for the first time.
func (p *pool) replenish() {
	if len(p.spares) == 0 || p.ctx.Err() != nil {
		return
	}
	working := 0
	for _, r := range p.picker.Replicas {
		if r.ready() || (r.Connecting && r.err == nil) {
			working++
		}
	}
	for ; working < minSessions && len(p.spares) > 0; working++ {
		p.add(p.spares[0])
	}
}

// explore adds one spare that may be as good as used, which has just got a call. So a busy client
// comes to use all of the nearest replicas, and a quiet one keeps few sessions.
func (p *pool) explore(used *replica, now time.Time) {
	i := slices.IndexFunc(p.spares, func(c candidate) bool {
		switch {
		case used.IsPoor() || !used.Healthy(now):
			return true
		case c.weight == 0 || used.Weight() == 0:
			return c.weight > 0
		case c.match != used.Match:
			return c.match > used.Match
		}
		return c.rtt <= p.picker.NearLimit(used.Latency) || now.Sub(c.measured) > remeasureAfter
	})
	if i >= 0 {
		r := p.add(p.spares[i])
		r.Down = !r.ready()
	}
}

func (p *pool) scheduleProbes() {
	if !p.probing {
		p.probing = true
		time.AfterFunc(probeInterval, func() { p.update(p.probeSpares) })
	}
}

// probeSpares adds spares that were never measured, because estimates can hide the nearest replica.
func (p *pool) probeSpares() {
	p.probing = false
	match := 0
	if i := slices.IndexFunc(p.picker.Replicas, (*replica).Active); i >= 0 {
		best := p.picker.Replicas[i]
		if best.Latency <= localRTT {
			return
		}
		match = best.Match
	}
	for range minSessions {
		i := slices.IndexFunc(p.spares, func(c candidate) bool { return c.measured.IsZero() && c.match >= match })
		if i < 0 || p.ctx.Err() != nil {
			return
		}
		p.add(p.spares[i])
	}
	p.scheduleProbes()
}

// trim turns the unused replicas beyond the best minSessions into spares.
func (p *pool) trim() {
	now := time.Now()
	keepActive := p.picker.Affinity || now.Sub(p.lastCall) < poolIdleTimeout
	working := 0
	for _, r := range p.picker.Replicas {
		if !r.Healthy(now) {
			continue
		}
		working++
		used := r.InFlight() > 0 || (r.Active() && keepActive)
		if working > minSessions && r.listed && !used {
			at := peer.AddrInfo{ID: r.id, Addrs: r.addrs}
			p.spares = append(p.spares, candidate{AddrInfo: at, zone: r.zone, match: r.Match, weight: r.Weight(), rtt: r.Latency, measured: now})
			r.listed = false
			r.link.retire()
		}
	}
}
