package pointers_test

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// model is a naive reference implementation of Store: a single list of pointers that is scanned for
// every operation. It identifies nodes and objects by their test names instead of their hashes.
type model struct {
	self         string
	limits       pointers.Limits
	list         []*modelPointer
	in           map[modelBranch]mono.Time // deadlines of the incoming branches
	out          map[modelBranch]bool      // outgoing branches that have not been deleted
	tombstones   int                       // number of tombstones created so far
	foundDead    map[string]mono.Time
	reportedDead map[string]mono.Time
	reports      map[string][]*modelReport
}

type modelPointer struct {
	guid, app, server string
	sequence, version uint64
	size              int          // bytes charged for the record and proofs
	proven            map[int]bool // has the key salt+1 for each salt with a proof
	renewable         bool         // whether its header is renewable
	state             pointers.State
	tombstoneOrder    int // for a tombstone: its position in creation order
	latency           mono.Time
	expires           mono.Time // when the record expires
	places            map[place]bool
}

// modelBranch identifies a branch in the model.
type modelBranch struct {
	server, peer string
	copy         wire.Copy
}

type modelReport struct {
	by      string
	open    bool
	refuted int
}

func newModel(self string, limits pointers.Limits) *model {
	return &model{
		self: self, limits: limits, in: make(map[modelBranch]mono.Time), out: make(map[modelBranch]bool),
		foundDead: make(map[string]mono.Time), reportedDead: make(map[string]mono.Time), reports: make(map[string][]*modelReport),
	}
}

func (s *model) find(guid, app, server string) *modelPointer {
	for _, p := range s.list {
		if p.guid == guid && p.app == app && p.server == server {
			return p
		}
	}
	return nil
}

func (s *model) count(match func(*modelPointer) bool) (n int) {
	for _, p := range s.list {
		if match(p) {
			n++
		}
	}
	return n
}

// othersLoad returns the load of other servers' pointers and node records, excluding tombstones.
func (s *model) othersLoad() (pointers, bytes, places int) {
	pointers, bytes, places = s.sum(func(p *modelPointer) bool { return !p.withdrawn() })
	for server := range s.known() {
		if server != s.self {
			bytes += sizeOfServer(server)
		}
	}
	return pointers, bytes, places
}

func (p *modelPointer) withdrawn() bool { return p.state == pointers.Withdrawn }

// sum returns the number, size and incoming placements of the other servers' pointers that satisfy
// match.
func (s *model) sum(match func(*modelPointer) bool) (pointers, bytes, places int) {
	for _, p := range s.list {
		if p.server == s.self || !match(p) {
			continue
		}
		pointers, bytes = pointers+1, bytes+p.size
		for l := range p.places {
			if !l.out {
				places++
			}
		}
	}
	return pointers, bytes, places
}

// peerLoad returns the part of othersLoad that is charged to peer.
func (s *model) peerLoad(peer string) (pointers, bytes, places int) {
	servers := make(map[string]bool)
	for _, p := range s.list {
		if p.server == s.self || !p.from(peer) {
			continue
		}
		servers[p.server] = true
		if p.withdrawn() {
			continue
		}
		pointers, bytes = pointers+1, bytes+p.size
		for l := range p.places {
			if !l.out && l.peer == peer {
				places++
			}
		}
	}
	for server := range servers {
		bytes += sizeOfServer(server)
	}
	return pointers, bytes, places
}

// fits reports whether the new pointer d is within the node-wide and per-neighbor limits. freed is
// the pointer that would be evicted first, or nil.
func (s *model) fits(d put, freed *modelPointer) bool {
	count, bytes, places := s.othersLoad()
	if freed != nil {
		count, bytes, places = count-1, bytes-freed.size, places-1
	}
	left, leftBytes, leftPlaces := s.limits.PerNode-count, s.limits.Bytes-bytes, placesPerPointer*s.limits.PerNode-places
	needed := d.size()
	if !s.known()[d.server] {
		needed += sizeOfServer(d.server)
	}
	if left < 1 || leftPlaces < 1 || needed > leftBytes {
		return false
	}
	if freed != nil && freed.from(d.from) {
		return true
	}
	if d.withdrawn && s.count(func(p *modelPointer) bool { return p.server == d.server && !p.withdrawn() }) >= s.limits.PerServer {
		return true // A server at its limit can withdraw, whatever the share of the neighbor.
	}
	needed = d.size()
	if !s.comesFrom(d.server, d.from) {
		needed += sizeOfServer(d.server)
	}
	has, hasBytes, hasPlaces := s.peerLoad(d.from)
	return has+1 <= left && hasBytes+needed <= leftBytes && hasPlaces+1 <= leftPlaces
}

// from reports whether p has an incoming placement from peer.
func (p *modelPointer) from(peer string) bool {
	for l := range p.places {
		if !l.out && l.peer == peer {
			return true
		}
	}
	return false
}

// countFrom returns how many of the pointers in live were sent by peer.
func (s *model) countFrom(live []*modelPointer, peer string) (n int) {
	for _, p := range live {
		if p.from(peer) {
			n++
		}
	}
	return n
}

// evictable reports whether a new pointer from the neighbor named by may evict p. live lists the
// pointers of p's object.
func (s *model) evictable(live []*modelPointer, p *modelPointer, by string) bool {
	least := len(live) + 1
	for l := range p.places {
		if !l.out {
			least = min(least, s.countFrom(live, l.peer))
		}
	}
	mine := s.countFrom(live, by)
	return least > mine || (least == mine && p.from(by))
}

func sizeOfServer(name string) int {
	r := nodeRecord(name, 1)
	return len(r.Payload) + len(r.PublicKey) + len(r.Signature) + len(r.PayloadType)
}

func (p *modelPointer) key() pointers.Key { return keyOf(p.guid, p.app) }

func (p *modelPointer) hasIncoming() bool {
	for l := range p.places {
		if !l.out {
			return true
		}
	}
	return false
}

// deadline returns the latest deadline of p's incoming branches, or its record's expiry if that is
// earlier.
func (s *model) deadline(p *modelPointer) (deadline mono.Time) {
	for l := range p.places {
		if !l.out {
			deadline = max(deadline, s.in[modelBranch{p.server, l.peer, l.copy}])
		}
	}
	return min(deadline, p.expires)
}

// digest computes the digest of a branch from scratch.
func (s *model) digest(b modelBranch, out bool) (sum wire.Sum, count uint32) {
	headers := make(map[wire.Sum]bool)
	for _, p := range s.list {
		for l := range p.places {
			if p.server == b.server && l.peer == b.peer && l.copy == b.copy && l.out == out {
				sum, count = sum.Plus(p.hash(l)), count+1
				if p.renewable {
					headers[hashed(nameOf(p.app, p.sequence), packed(p.version))] = true
				}
			}
		}
	}
	for header := range headers {
		sum = sum.Plus(header)
	}
	return sum, count
}

// packed encodes a model sequence number as the generation and counter that are hashed into
// digests.
func packed(sequence uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, 1+sequence/4), sequence%4)
}

func hashed(parts ...[]byte) wire.Sum {
	sum := sha256.Sum256(bytes.Join(parts, nil))
	return wire.Sum{Hi: binary.BigEndian.Uint64(sum[:8]), Lo: binary.BigEndian.Uint64(sum[8:16])}
}

// nameOf computes the name of the test batch for an application and sequence, as specified in
// docs/protocol/README.md §4.7.
func nameOf(app string, sequence uint64) []byte {
	rec, _ := put{guid: "x", app: app, server: "s1", under: 1}.record()
	parts := append([]byte{byte(len(app))}, app...)
	parts = append(binary.BigEndian.AppendUint32(parts, uint32(len(batched))), rec.Roots...)
	sum := sha256.Sum256(append(parts, packed(sequence)...))
	return sum[:16]
}

// hash returns the hash that p, at placement l, adds to a branch digest.
func (p *modelPointer) hash(l place) wire.Sum {
	guid, of := named(p.guid), packed(p.sequence)
	if p.renewable {
		of = nameOf(p.app, p.sequence)
	}
	return hashed(guid[:], of, []byte{byte(l.salt), byte(l.roots)}, []byte(p.app))
}

// tidy runs after every operation. It deletes the pointers that have no sender left, and the state
// of servers that have no pointers or branches left.
func (s *model) tidy() {
	s.list = slices.DeleteFunc(s.list, func(p *modelPointer) bool { return !p.hasIncoming() })
	s.tidyBranches()
	known := s.known()
	maps.DeleteFunc(s.foundDead, func(server string, _ mono.Time) bool { return !known[server] })
	maps.DeleteFunc(s.reportedDead, func(server string, _ mono.Time) bool { return !known[server] })
	maps.DeleteFunc(s.reports, func(server string, _ []*modelReport) bool { return !known[server] })
}

// tidyBranches deletes the incoming branches that are empty.
func (s *model) tidyBranches() {
	maps.DeleteFunc(s.in, func(b modelBranch, _ mono.Time) bool {
		_, count := s.digest(b, false)
		return count == 0
	})
}

// known returns the servers that have a pointer or an outgoing branch.
func (s *model) known() map[string]bool {
	known := make(map[string]bool)
	for _, p := range s.list {
		known[p.server] = true
	}
	for b := range s.out {
		known[b.server] = true
	}
	return known
}

func (s *model) remove(gone *modelPointer) {
	s.list = slices.DeleteFunc(s.list, func(p *modelPointer) bool { return p == gone })
	s.tidyBranches()
}

func (s *model) put(d put, now mono.Time) pointers.ResultKind {
	defer s.tidy()
	held := s.find(d.guid, d.app, d.server)
	if held != nil && held.expires <= now {
		s.remove(held)
		held = nil
	}
	switch {
	case d.left <= 0 || d.until <= now:
		return pointers.Ignored
	}
	s.mergeHeader(&d, now)
	switch {
	case held != nil && held.sequence > d.sequence:
		return pointers.Older
	case held == nil && d.withdrawn && !s.admitsTombstone(d):
		return pointers.NotHeld
	}
	fits := s.admitsDeposit(held, d)
	if !fits && !(held != nil && d.withdrawn) {
		return pointers.Full
	}
	kind := pointers.Same
	switch {
	case held == nil:
		kind, held = pointers.Stored, &modelPointer{guid: d.guid, app: d.app, server: d.server, places: make(map[place]bool)}
		s.list = append(s.list, held)
		held.latency = mono.Time(max(d.latency, 0))
	case d.sequence > held.sequence:
		kind = pointers.Renewed
		if d.latency >= 0 {
			held.latency = mono.Time(d.latency)
		}
	case d.latency >= 0:
		held.latency = min(held.latency, mono.Time(d.latency))
	}
	if kind != pointers.Same {
		s.setRecord(held, d, now)
	} else if held.gainsProof(d) {
		held.proven[d.under], held.size = true, held.size+d.size()
	}
	if kind == pointers.Renewed {
		s.limitTombstones()
	}
	if fits {
		held.places[d.place()] = true
		b := modelBranch{d.server, d.from, d.copy}
		s.in[b] = max(s.in[b], d.until)
	}
	return kind
}

// admitsTombstone reports whether the limits admit a tombstone for a pointer that is not stored.
func (s *model) admitsTombstone(d put) bool {
	all, _, _ := s.sum((*modelPointer).withdrawn)
	beside := s.count(func(p *modelPointer) bool { return p.withdrawn() && p.key() == d.key() })
	of := s.count(func(p *modelPointer) bool { return p.withdrawn() && p.server == d.server })
	return d.server == s.self || (s.fits(d, nil) && beside < s.limits.PerObject && of < s.limits.PerServer && all < s.limits.PerNode)
}

// limitTombstones deletes the oldest tombstones if there are too many.
func (s *model) limitTombstones() {
	many, large := s.limits.PerNode, s.limits.Bytes/2
	if all, bytes, _ := s.sum((*modelPointer).withdrawn); all <= many && bytes <= large {
		return
	}
	for {
		all, bytes, _ := s.sum((*modelPointer).withdrawn)
		if all <= 1 || (all <= many*7/8 && bytes <= s.limits.Bytes*7/16) {
			return
		}
		s.remove(slices.MinFunc(s.list, func(a, b *modelPointer) int { return cmp.Compare(s.age(a), s.age(b)) }))
	}
}

// age returns a sort key that puts other servers' tombstones first, oldest to newest.
func (s *model) age(p *modelPointer) int {
	if !p.withdrawn() || p.server == s.self {
		return s.tombstones + 1
	}
	return p.tombstoneOrder
}

// batch returns the stored pointers of the same batch as d. It returns nil if the batch's header is
// not renewable.
func (s *model) batch(d put) (all []*modelPointer) {
	for _, p := range s.list {
		if p.renewable && d.renewable() && p.server == d.server && p.app == d.app && p.sequence == d.sequence {
			all = append(all, p)
		}
	}
	return all
}

// mergeHeader updates d and the stored pointers of its batch to the newer of their two headers.
func (s *model) mergeHeader(d *put, now mono.Time) {
	d.originalSize = d.size()
	for _, p := range s.batch(*d) {
		if p.version < d.version() {
			p.version, p.expires = d.version(), max(p.expires, now.Add(d.left))
		}
		d.renewed = p.version - d.sequence
	}
}

// gainsProof reports whether d carries the same record as p, with a proof for a new salt.
func (p *modelPointer) gainsProof(d put) bool {
	return d.sequence == p.sequence && d.under > 0 && len(p.proven) > 0 && !p.proven[d.under] && d.withdrawn == (p.state == pointers.Withdrawn)
}

// setRecord replaces the record of p with that of d.
func (s *model) setRecord(p *modelPointer, d put, now mono.Time) {
	p.sequence, p.version, p.expires, p.size, p.state = d.sequence, d.version(), now.Add(d.left), d.size(), pointers.Live
	p.renewable, p.proven = d.renewable(), make(map[int]bool)
	// The shared header keeps the longest lifetime that any deposit has granted.
	for _, o := range s.batch(d) {
		o.expires = max(o.expires, p.expires)
		p.expires = o.expires
	}
	if d.under > 0 {
		p.proven[d.under] = true
	}
	if s.foundDead[d.server] != 0 {
		p.state = pointers.Dead
	}
	if d.withdrawn {
		s.tombstones++
		p.state, p.tombstoneOrder = pointers.Withdrawn, s.tombstones
	}
}

func (s *model) renew(d put, now mono.Time) bool {
	defer s.tidy()
	held := s.find(d.guid, d.app, d.server)
	if held == nil || d.left <= 0 {
		return false
	}
	s.mergeHeader(&d, now)
	if d.sequence <= held.sequence || !s.hasBytesFor(held, d) || (s.revives(held, d) && (s.objectFull(d) || !s.admitsRevival(held, d))) {
		return false
	}
	s.setRecord(held, d, now)
	s.limitTombstones()
	return true
}

// hasBytesFor reports whether the byte limit allows d to replace the record of p or add a proof to
// it.
func (s *model) hasBytesFor(p *modelPointer, d put) bool {
	_, bytes, _ := s.othersLoad()
	switch {
	case d.server == s.self || d.withdrawn:
		return true
	case p.gainsProof(d):
		return bytes+d.size() <= s.limits.Bytes
	}
	return d.sequence <= p.sequence || bytes-p.size+d.size() <= s.limits.Bytes
}

// admitsDeposit reports whether the limits admit d, and evicts a pointer if that is allowed. held
// is the stored pointer for the same key and server, or nil. If there is one, d needs space only
// for one more placement.
func (s *model) admitsDeposit(held *modelPointer, d put) bool {
	_, _, places := s.othersLoad()
	_, _, mine := s.peerLoad(d.from)
	switch {
	case d.server == s.self || (held == nil && d.withdrawn):
		return true
	case held != nil:
		on := 0
		for l := range held.places {
			if l.peer == d.from && l.copy == d.copy && !l.out {
				on++
			}
		}
		fits := places+mine < placesPerPointer*s.limits.PerNode
		if d.withdrawn {
			_, _, places = s.sum((*modelPointer).withdrawn)
			fits = places < placesPerPointer*s.limits.PerNode
		}
		fits = held.places[d.place()] || (on < wire.MaxRoots && fits)
		return fits && s.hasBytesFor(held, d) && (!s.revives(held, d) || s.admitsRevival(held, d))
	}
	return s.admits(d)
}

// revives reports whether held is a tombstone that d replaces with a live pointer. The limits then
// treat d as a new pointer.
func (s *model) revives(held *modelPointer, d put) bool {
	return held.withdrawn() && !d.withdrawn && d.server != s.self && d.sequence > held.sequence
}

// admitsRevival reports whether the limits allow the live pointer d to replace the tombstone held.
// The tombstone's placements then count against the limits for live pointers.
func (s *model) admitsRevival(held *modelPointer, d put) bool {
	_, _, places := s.othersLoad()
	for l := range held.places {
		if !l.out {
			places++
		}
	}
	return places < placesPerPointer*s.limits.PerNode && s.admits(d)
}

// objectFull reports whether the object of d has the maximum number of servers.
func (s *model) objectFull(d put) bool {
	return s.count(func(p *modelPointer) bool { return !p.withdrawn() && p.key() == d.key() }) >= s.limits.PerObject
}

// admits applies the limits to a new pointer, evicting another if that is allowed.
func (s *model) admits(d put) bool {
	switch {
	case s.count(func(p *modelPointer) bool { return !p.withdrawn() && p.server == d.server }) >= s.limits.PerServer:
		return false
	case !s.objectFull(d):
		return s.fits(d, nil)
	}
	if s.foundDead[d.server] != 0 {
		return false
	}
	// Evict the farthest dead server first.
	listed := slices.DeleteFunc(slices.Clone(s.list), func(p *modelPointer) bool { return p.withdrawn() || p.key() != d.key() })
	dead := slices.DeleteFunc(slices.Clone(listed), func(p *modelPointer) bool { return p.state != pointers.Dead })
	slices.SortFunc(dead, s.compare)
	for _, p := range slices.Backward(dead) {
		if p.server != s.self && s.evictable(listed, p, d.from) {
			if s.fits(d, p) {
				s.remove(p)
				return true
			}
			return false
		}
	}
	live := s.live(d.key(), -1)
	if len(live) == 0 {
		return false
	}
	// The model has no coordinates, so evict the farthest evictable pointer outside the nearer half.
	all := slices.Clone(live)
	slices.SortStableFunc(live, func(a, b *modelPointer) int { return cmp.Compare(a.latency, b.latency) })
	for i := len(live); i >= (len(live)+1)/2; i-- {
		if i == 0 || live[i-1].latency <= mono.Time(max(d.latency, 0)) {
			return false // the new pointer d is the farthest, so it is refused
		}
		if farthest := live[i-1]; farthest.server != s.self && s.evictable(all, farthest, d.from) {
			if !s.fits(d, farthest) {
				return false
			}
			s.remove(farthest)
			return true
		}
	}
	return false
}

// live returns the live pointers for key, in the order in which lookups return them.
func (s *model) live(key pointers.Key, now mono.Time) (live []*modelPointer) {
	for _, p := range s.list {
		if p.key() == key && p.state == pointers.Live && s.deadline(p) > now {
			live = append(live, p)
		}
	}
	slices.SortFunc(live, s.compare)
	return live
}

// compare orders pointers of one object that are in the same state.
func (s *model) compare(a, b *modelPointer) int {
	return cmp.Or(
		cmp.Compare(min(s.reportedDead[a.server], 1), min(s.reportedDead[b.server], 1)),
		cmp.Compare(a.latency, b.latency), idspace.Compare(named(a.server), named(b.server)),
	)
}

func (s *model) addOutgoing(p *modelPointer, to place) (fresh bool) {
	defer s.tidy()
	fresh = !p.places[to]
	p.places[to] = true
	s.out[modelBranch{p.server, to.peer, to.copy}] = true
	return fresh
}

func (s *model) removePlacement(p *modelPointer, l place) {
	delete(p.places, l)
	s.tidy()
}

func (s *model) forgetBranch(b modelBranch) {
	if _, count := s.digest(b, true); count == 0 {
		delete(s.out, b)
	}
	s.tidy()
}

func (s *model) hide(server string, now mono.Time) int {
	if server == s.self || !s.known()[server] {
		return 0
	}
	s.foundDead[server] = max(now, 1)
	return s.changeState(server, pointers.Live, pointers.Dead)
}

func (s *model) changeState(server string, from, to pointers.State) (changed int) {
	for _, p := range s.list {
		if p.server == server && p.state == from {
			p.state = to
			changed++
		}
	}
	return changed
}

// maxReporters mirrors maxDeathReports in package pointers.
const maxReporters = 16

func (s *model) rankLast(server, by string, now mono.Time) bool {
	if server == s.self {
		return false
	}
	list := s.reports[server]
	i := slices.IndexFunc(list, func(a *modelReport) bool { return a.by == by })
	if i < 0 && len(list) >= maxReporters {
		list = slices.DeleteFunc(list, func(a *modelReport) bool { return !s.comesFrom(server, a.by) })
		s.reports[server] = list
		if len(list) >= maxReporters {
			return false
		}
	}
	if i < 0 {
		i = len(list)
		list = append(list, &modelReport{by: by})
		s.reports[server] = list
	}
	if list[i].refuted >= 2 {
		return false
	}
	list[i].open = true
	if s.reportedDead[server] != 0 {
		return false
	}
	s.reportedDead[server] = max(now, 1)
	return true
}

// comesFrom reports whether there is an incoming branch of server from peer.
func (s *model) comesFrom(server, peer string) bool {
	for b := range s.in {
		if b.server == server && b.peer == peer {
			return true
		}
	}
	return false
}

func (s *model) restore(server string, made mono.Time) int {
	if s.reportedDead[server] != 0 && made > s.reportedDead[server] {
		delete(s.reportedDead, server)
		for _, a := range s.reports[server] {
			if a.open {
				a.open, a.refuted = false, a.refuted+1
			}
		}
	}
	if s.foundDead[server] == 0 || made <= s.foundDead[server] {
		return 0
	}
	delete(s.foundDead, server)
	return s.changeState(server, pointers.Dead, pointers.Live)
}

// expire removes all expired placements and records, and returns the number of deleted pointers.
func (s *model) expire(now mono.Time) (gone int) {
	before := len(s.list)
	for b, until := range s.in {
		for _, p := range s.list {
			for l := range p.places {
				if until <= now && p.server == b.server && l.peer == b.peer && l.copy == b.copy && !l.out {
					delete(p.places, l)
				}
			}
		}
	}
	s.tidy()
	for _, p := range slices.Clone(s.list) {
		if p.expires <= now {
			s.remove(p)
		}
	}
	s.tidy()
	return before - len(s.list)
}

// next returns the earliest branch deadline or record expiry.
func (s *model) next() (at mono.Time, ok bool) {
	for _, until := range s.in {
		if !ok || until < at {
			at, ok = until, true
		}
	}
	for _, p := range s.list {
		if !ok || p.expires < at {
			at, ok = p.expires, true
		}
	}
	return at, ok
}

// placesPerPointer is the store's limit on the average number of placements per pointer.
const placesPerPointer = 8
