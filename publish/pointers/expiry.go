package pointers

import (
	"bytes"
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// NextExpiry returns the earliest time at which Expire has work to do: when a record expires, or
// when a branch expires for lack of lease tokens. ok is false if the store is empty.
func (s *Store) NextExpiry() (at mono.Time, ok bool) {
	if h, some := s.Batches.expiries.first(); some {
		at, ok = h.at, true
	}
	if b, some := s.Branches.deadlines.first(); some && (!ok || b.at < at) {
		at, ok = b.at, true
	}
	return at, ok
}

// NextDeadline returns the earliest time at which an incoming branch expires for lack of lease
// tokens. ok is false if no branch expires earlier than the argument before.
func (s *Store) NextDeadline(before mono.Time) (at mono.Time, ok bool) {
	b, ok := s.Branches.deadlines.first()
	if !ok || b.at >= before {
		return 0, false
	}
	return b.at, true
}

// Expire removes pointers from incoming branches whose deadline has passed, and deletes pointers
// whose record has expired. It stops after limit removals. deleted lists the pointers that are gone
// from the store. removed lists the expired placements of pointers that remain on other branches.
func (s *Store) Expire(now mono.Time, limit int) (deleted []*Pointer, removed []Placement) {
	for ; limit > 0; limit-- {
		b, ok := s.Branches.deadlines.first()
		if !ok || b.at > now {
			break
		}
		if b.Copy.OfRuns() {
			s.RunTable.DropSource(b.sources[0], now)
		} else if l := b.Any(); s.ExpirePlacement(l, now) {
			deleted = append(deleted, l.Pointer)
		} else {
			removed = append(removed, l)
		}
	}
	for ; limit > 0; limit-- {
		h, ok := s.Batches.expiries.first()
		if !ok || h.at > now {
			break
		}
		p := h.anyPointer()
		s.drop(p)
		deleted = append(deleted, p)
	}
	s.quota.counts.Expired += uint64(len(deleted))
	s.trimTombstones()
	return deleted, removed
}

// ExpirePlacement removes a pointer from an incoming branch because the sender no longer refreshes
// it. It reports whether the pointer was deleted as a result. If the deleted pointer's server is
// unresponsive, the store remembers that server for LastServer.
func (s *Store) ExpirePlacement(l Placement, now mono.Time) (deleted bool) {
	until, since := l.Expires(), s.servers.unresponsiveSince(l.Server, now)
	if !s.RemovePlacement(l) {
		return false
	}
	if since != 0 && l.State != Withdrawn && until > now {
		s.lastServers.add(s.objects.hash(l.Key()), UnresponsiveServer{l.Server.ID, since}, until, now, min(s.quota.limits.PerNode, s.quota.limits.Memory/1000))
	}
	return true
}

// Pointers to a dead server are deleted within minutes, but the server may be back tomorrow. A
// later lookup should therefore report "the last server is unresponsive" instead of just "not
// found". For this purpose the store keeps about 40 bytes per deleted pointer until its record
// would have expired.

// UnresponsiveServer identifies a server and the time since which it has been unresponsive.
type UnresponsiveServer struct {
	Server idspace.ID
	Since  mono.Time
}

// after reports whether s became unresponsive later than o. Ties are broken by server ID, so that
// all nodes agree on the order.
func (s UnresponsiveServer) after(o UnresponsiveServer) bool {
	return cmp.Or(cmp.Compare(s.Since, o.Since), bytes.Compare(s.Server[:], o.Server[:])) > 0
}

// lastServers remembers the server of each object whose pointer expired because that server became
// unresponsive. To expire entries cheaply, it keeps them in two maps, called generations. When the
// newer generation is full or an hour old (the lifetime of a record), the older one is discarded
// and a new one started.
type lastServers struct{ newer, older lastServerGeneration }

// lastServerGeneration holds the entries that were added to lastServers during one interval.
type lastServerGeneration struct {
	start   mono.Time
	servers []UnresponsiveServer
	objects map[uint64]lastServerEntry // by key hash
}

// lastServerEntry names the unresponsive server of one object, in a lastServerGeneration.
type lastServerEntry struct {
	server uint32 // index into the generation's servers
	until  uint32 // record expiry, in seconds since the generation's start
}

// generationInterval is how long a generation of lastServers accepts new entries.
const generationInterval = time.Hour

// add records server as the last server of the object with the given key hash, until its record
// expires. Each generation holds at most limit objects.
func (s *lastServers) add(hash uint64, server UnresponsiveServer, until, now mono.Time, limit int) {
	if s.newer.objects == nil || len(s.newer.objects) >= limit || now.Sub(s.newer.start) >= generationInterval {
		s.older, s.newer = s.newer, lastServerGeneration{start: now, objects: make(map[uint64]lastServerEntry)}
	}
	// A server's pointers expire together, so comparing with the last entry avoids most duplicates.
	gen := &s.newer
	if n := len(gen.servers); n == 0 || gen.servers[n-1] != server {
		gen.servers = append(gen.servers, server)
	}
	gen.objects[hash] = lastServerEntry{uint32(len(gen.servers) - 1), uint32(until.Sub(gen.start) / time.Second)}
}

// find returns the recorded last server of the object with the given key hash, unless its record
// has expired.
func (s *lastServers) find(hash uint64, now mono.Time) (server UnresponsiveServer, ok bool) {
	for _, gen := range [...]*lastServerGeneration{&s.newer, &s.older} {
		if o, known := gen.objects[hash]; known && now.Sub(gen.start) < time.Duration(o.until)*time.Second {
			return gen.servers[o.server], true
		}
	}
	return UnresponsiveServer{}, false
}

// remove deletes the entry of an object if it refers to server. It is called when that server
// republishes or withdraws the object.
func (s *lastServers) remove(hash uint64, server idspace.ID) {
	for _, gen := range [...]*lastServerGeneration{&s.newer, &s.older} {
		if o, known := gen.objects[hash]; known && gen.servers[o.server].Server == server {
			delete(gen.objects, hash)
		}
	}
}

// LastServer returns the server of key that became unresponsive most recently, so that a failed
// lookup can say who last had the object. It ignores servers whose record is withdrawn or expired.
func (s *Store) LastServer(key Key, now mono.Time) (last UnresponsiveServer, ok bool) {
	hash := s.objects.hash(key)
	last, ok = s.lastServers.find(hash, now)
	for p := range s.objects.lookup(hash, key) { // unordered: selects the maximum
		at := UnresponsiveServer{p.Server.ID, s.servers.unresponsiveSince(p.Server, now)}
		if at.Since != 0 && p.State != Withdrawn && p.Expires() > now && at.after(last) {
			last, ok = at, true
		}
	}
	if at := s.lastRunServer(key, now); at.Since != 0 && at.after(last) {
		last, ok = at, true
	}
	return last, ok
}
