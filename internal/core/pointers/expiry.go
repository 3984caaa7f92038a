package pointers

import (
	"bytes"
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// NextExpiry is when the next pointers run out.
func (s *Store) NextExpiry() (at mono.Time, ok bool) {
	if h, some := s.expiries.first(); some {
		at, ok = h.at, true
	}
	if b, some := s.deadlines.first(); some && (!ok || b.at < at) {
		at, ok = b.at, true
	}
	return at, ok
}

// NextDeadline is when the next incoming branch runs out because its server has given no sign of
// life, if this is before a given time.
func (s *Store) NextDeadline(before mono.Time) (at mono.Time, ok bool) {
	b, ok := s.deadlines.first()
	if !ok || b.at >= before {
		return 0, false
	}
	return b.at, true
}

// Expire takes up to most pointers off branches whose deadline is over, or forgets them because
// their records have run out. It lists those that were forgotten, and the placements that were
// removed of pointers that stay because of other branches.
func (s *Store) Expire(now mono.Time, most int) (gone []*Pointer, off []Placement) {
	for ; most > 0; most-- {
		b, ok := s.deadlines.first()
		if !ok || b.at > now {
			break
		}
		if l := b.Any(); s.ExpirePlacement(l, now) {
			gone = append(gone, l.Pointer)
		} else {
			off = append(off, l)
		}
	}
	for ; most > 0; most-- {
		h, ok := s.expiries.first()
		if !ok || h.at > now {
			break
		}
		p := h.anyPointer()
		s.drop(p)
		gone = append(gone, p)
	}
	s.counts.Expired += uint64(len(gone))
	s.trimTombstones()
	return gone, off
}

// ExpirePlacement takes a pointer off a branch because the server gives no sign of life there. If
// the pointer is forgotten, the store remembers that the server had the object.
func (s *Store) ExpirePlacement(l Placement, now mono.Time) (forgotten bool) {
	until, since := l.Expires(), s.silentSince(l.Server, now)
	if !s.RemovePlacement(l) {
		return false
	}
	if since != 0 && l.State != Withdrawn && until > now {
		s.lastServers.add(s.objects.hash(l.Key()), SilentServer{l.Server.ID, since}, until, now, s.limits.PerNode)
	}
	return true
}

// The pointers to a dead server are forgotten within minutes. Whoever looks for such an object
// later should hear more than that there is none: the server may be back tomorrow. So the store
// remembers some 40 bytes about each pointer until its record would have run out.

// SilentServer is a server that has given no sign of life since some time.
type SilentServer struct {
	Server idspace.ID
	Since  mono.Time
}

// after orders silent servers by time. The ID breaks ties, so that the order is the same
// everywhere.
func (s SilentServer) after(o SilentServer) bool {
	return cmp.Or(cmp.Compare(s.Since, o.Since), bytes.Compare(s.Server[:], o.Server[:])) > 0
}

// lastServers remembers the last servers of objects whose servers are silent. When the newer
// period is an hour old, which is how long a record lives, or full, the older one is forgotten as
// a whole.
type lastServers struct{ newer, older silentPeriod }

// silentPeriod is the pointers that were forgotten in a period.
type silentPeriod struct {
	began   mono.Time
	servers []SilentServer
	objects map[uint64]silentObject // by the hashes of their keys
}

// silentObject is an object whose last server is silent.
type silentObject struct {
	server uint32 // index in silentPeriod.servers
	until  uint32 // when its record runs out, in seconds after the period began
}

// silentPeriodLength is how long pointers are added to one period.
const silentPeriodLength = time.Hour

// add remembers the last server of an object until its record runs out. A period has at most so
// many objects.
func (s *lastServers) add(hash uint64, server SilentServer, until, now mono.Time, most int) {
	if s.newer.objects == nil || len(s.newer.objects) >= most || now.Sub(s.newer.began) >= silentPeriodLength {
		s.older, s.newer = s.newer, silentPeriod{began: now, objects: make(map[uint64]silentObject)}
	}
	in := &s.newer // the objects of a server are forgotten together, so it is listed once
	if n := len(in.servers); n == 0 || in.servers[n-1] != server {
		in.servers = append(in.servers, server)
	}
	in.objects[hash] = silentObject{uint32(len(in.servers) - 1), uint32(until.Sub(in.began) / time.Second)}
}

// find returns the last server of an object.
func (s *lastServers) find(hash uint64, now mono.Time) (server SilentServer, ok bool) {
	for _, in := range [...]*silentPeriod{&s.newer, &s.older} {
		if o, known := in.objects[hash]; known && now.Sub(in.began) < time.Duration(o.until)*time.Second {
			return in.servers[o.server], true
		}
	}
	return SilentServer{}, false
}

// remove forgets that a server was the last one of an object: it has published the object again,
// or withdrawn it.
func (s *lastServers) remove(hash uint64, server idspace.ID) {
	for _, in := range [...]*silentPeriod{&s.newer, &s.older} {
		if o, known := in.objects[hash]; known && in.servers[o.server].Server == server {
			delete(in.objects, hash)
		}
	}
}

// silentSince is when a server fell silent, as far as is known here; zero if it has not.
func (s *Store) silentSince(sv *Server, now mono.Time) mono.Time {
	switch {
	case sv.ID == s.self:
		return 0
	case !sv.Alive():
		return sv.hiddenSince
	case sv.SaidDead():
		return sv.calledDead
	case sv.TokenMade != 0 && now.Sub(sv.TokenMade) >= lease.PointerLife(sv.Seldom()):
		return sv.TokenMade
	}
	return 0
}

// LastServer returns the server that had an object last, if only its silence keeps the pointer from
// being offered.
func (s *Store) LastServer(key Key, now mono.Time) (last SilentServer, ok bool) {
	hash := s.objects.hash(key)
	last, ok = s.lastServers.find(hash, now)
	for p := range s.objects.under(hash, key) { // unordered: the latest is taken
		at := SilentServer{p.Server.ID, s.silentSince(p.Server, now)}
		if at.Since != 0 && p.State != Withdrawn && p.Expires() > now && at.after(last) {
			last, ok = at, true
		}
	}
	return last, ok
}
