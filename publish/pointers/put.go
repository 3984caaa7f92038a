package pointers

import (
	"bytes"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Deposit is a request, from a neighbor or from this node itself, to store a pointer.
type Deposit struct {
	Signed      *wire.SignedRecord // the signed batch header
	Record      *wire.BatchRecord  // decoded Signed
	Slice       *BatchSlice
	Index       int32     // index of the object in Slice
	Server      *Server   // as returned by UpdateServer
	Copy        wire.Copy // kind of copy
	Salt, Roots int
	From        idspace.ID    // the sender; this node itself for its own objects
	Latency     time.Duration // to the server; a negative value keeps the known latency
	TTLLeft     time.Duration // remaining lifetime of the record
	Deadline    mono.Time     // when the accompanying lease token stops keeping the pointer alive

	header *Header // set by findHeader
}

// Key returns the key of the deposited object.
func (d Deposit) Key() Key { return Key{GUID: d.Slice.GUID(d.Index), App: d.Record.App} }

// Fingerprint returns the value that Placement.Fingerprint would have if the pointer were stored.
func (d Deposit) Fingerprint() uint64 {
	return newHeader(d.Server, d.Signed, d.Record).termOf(d.Key(), d.Salt, d.Roots).Hi
}

// state returns the initial state of a pointer that is created from d.
func (d Deposit) state() State {
	switch {
	case d.Record.Withdrawn:
		return Withdrawn
	case !d.Server.Alive():
		return Dead
	}
	return Live
}

// Result describes the outcome of Store.Put.
type Result struct {
	Kind    ResultKind
	Pointer *Pointer // the stored pointer for this key and server, or nil
	Fresh   bool     // the pointer was not yet on the sender's branch under this salt
	Evicted *Pointer // the pointer that was evicted to make space, or nil
	State   State    // the pointer's state after the deposit
	Was     State    // for Same and Renewed: the state before the deposit
	Proven  bool     // for Same: the deposit added a proof for another salt

	Limit wire.Limit // for Full: the limit that was reached
}

// ResultKind classifies the outcome of Store.Put.
type ResultKind uint8

// Outcomes of Store.Put.
const (
	Stored  ResultKind = iota // the pointer is new
	Renewed                   // the deposit has a higher sequence and replaced the stored record
	Same                      // same sequence: the sender is recorded, but the expiry is not extended
	Older                     // the stored record has a higher sequence
	Full                      // a limit was reached
	NotHeld                   // a withdrawal of an unknown pointer, with no space for the tombstone
	Ignored                   // the record or the lease token has expired
)

var resultNames = [...]string{"stored", "renewed", "same", "older", "full", "not held", "ignored"}

// String returns the name of the outcome, for traces.
func (k ResultKind) String() string { return resultNames[k] }

// Put stores a deposit unless it is expired, is older than the stored record, or exceeds a limit.
func (s *Store) Put(d Deposit, now mono.Time) Result {
	result := s.put(d, now)
	if result.Evicted != nil || result.Limit == wire.Limit_LIMIT_OBJECT {
		s.overflows.add(d.Key(), now)
	}
	return result
}

func (s *Store) put(d Deposit, now mono.Time) Result {
	key := d.Key()
	p := s.Find(key, d.Server.ID)
	if p != nil && p.Expires() <= now {
		s.drop(p)
		s.quota.counts.Expired++
		p = nil
	}
	if d.TTLLeft <= 0 || d.Deadline <= now {
		return Result{Kind: Ignored}
	}
	s.lastServers.remove(s.objects.hash(key), d.Server.ID)
	s.Batches.findHeader(&d, now)
	switch {
	case p == nil:
		return s.putNew(d, now)
	case p.Sequence().Above(d.header.Sequence):
		return Result{Kind: Older, Pointer: p}
	}
	limit, fits := s.quota.admitsExisting(p, d)
	if !fits && !d.Record.Withdrawn {
		return s.quota.refuse(limit)
	}
	result := Result{Kind: Same, Pointer: p, Was: p.State}
	if d.header.Sequence.Above(p.Sequence()) {
		var ok bool
		result.Evicted, limit, ok = s.admitsRenewal(p, d)
		if !ok {
			return s.quota.refuse(limit)
		}
		s.evict(result.Evicted)
		result.Kind = Renewed
		s.renew(p, d, now)
		s.limitTombstones()
	} else if p.lacksProof(d) {
		s.addProof(p, d)
		result.Proven = true
	}
	// If the pointer arrives on several paths, the lowest latency is the best estimate.
	if d.Latency >= 0 && (result.Kind == Renewed || d.Latency < p.Latency) {
		p.move(p, shared{p.State, d.Latency, p.places})
	}
	if fits {
		result.Fresh = s.receive(p, d)
	}
	result.State = p.State
	return result
}

// putNew stores a pointer for a key and server that have none yet.
func (s *Store) putNew(d Deposit, now mono.Time) Result {
	other := s.servers.at(d.Server.ID)
	clash := other != nil && other != d.Server // two server IDs share the same short reference
	if d.Record.Withdrawn && (clash || !s.admitsTombstone(d)) {
		return Result{Kind: NotHeld}
	}
	evict, limit, ok := s.admits(d)
	if !ok && limit != wire.Limit_LIMIT_OBJECT && d.Server.used().pointers < s.quota.limits.PerServer {
		s.RunTable.makeSpace(nil, func() bool { evict, limit, ok = s.admits(d); return ok })
	}
	if !ok || clash {
		return s.quota.refuse(limit)
	}
	s.evict(evict)
	if s.quota.reserve.fits(d) && s.servers.at(d.Server.ID) == nil {
		d.Server.reservedBy = new(d.From)
	}
	s.servers.add(d.Server)
	p, from := new(Pointer), s.source(d)
	s.setRecord(p, d, now, shared{Latency: max(d.Latency, 0), places: []place{from}})
	s.objects.insert(s.objects.hash(p.Key()), p)
	s.addToDigest(Placement{p, from})
	s.quota.count(p, 1)
	s.Branches.setDeadline(from.branch, d.Deadline)
	return Result{Kind: Stored, Pointer: p, Fresh: true, State: p.State, Evicted: evict}
}

// evict deletes p to make space for another pointer. It does nothing if p is nil.
func (s *Store) evict(p *Pointer) {
	if p != nil {
		s.drop(p)
		s.quota.counts.Evicted++
	}
}

// receive records that the sender of d has stored p at this node, and extends the deadline of the
// sender's branch. fresh is false if p was already on that branch under the same salt.
func (s *Store) receive(p *Pointer, d Deposit) (fresh bool) {
	from := s.source(d)
	fresh = !p.isAt(from)
	if fresh {
		s.quota.count(p, -1)
		s.add(Placement{p, from})
		s.quota.count(p, 1)
	}
	s.Branches.setDeadline(from.branch, d.Deadline)
	return fresh
}

// source returns where d came from: its incoming branch and its salt. It creates the branch if
// necessary.
func (s *Store) source(d Deposit) place {
	s.changes++
	return place{s.Branches.ensure(d.Server, d.From, d.Copy, false), d.Salt, d.Roots}
}

// Renew replaces the record of a stored pointer with the newer one in d. Unlike Put, it does not
// record d.From as a sender of the pointer, and never evicts. ok reports whether the record was
// replaced.
func (s *Store) Renew(d Deposit, now mono.Time) (p *Pointer, ok bool) {
	p = s.Find(d.Key(), d.Server.ID)
	if p == nil || d.TTLLeft <= 0 {
		return nil, false
	}
	s.Batches.findHeader(&d, now)
	if !d.header.Sequence.Above(p.Sequence()) || !s.quota.hasBytesFor(p, d) {
		return nil, false
	}
	if evict, _, ok := s.admitsRenewal(p, d); evict != nil || !ok {
		return nil, false
	}
	s.renew(p, d, now)
	s.limitTombstones()
	return p, true
}

// renew replaces the record of p with the one in d, which has a higher sequence. The pointer keeps
// its placements, and their digests are updated.
func (s *Store) renew(p *Pointer, d Deposit, now mono.Time) {
	s.changes++
	s.quota.count(p, -1)
	var places []place
	for l := range p.Placements() {
		places = append(places, l.place)
		l.branch.sum = l.branch.sum.Minus(p.term(l.Salt, l.Roots))
	}
	old := p.clearEntries()
	s.setRecord(p, d, now, shared{Latency: p.Latency, places: places})
	s.Batches.releaseEntries(old)
	for _, l := range places {
		l.branch.changeDigest(l.branch.sum.Plus(p.term(l.Salt, l.Roots)))
	}
	s.quota.count(p, 1)
}

// setRecord gives p the record in d, by adding p to the group of d.Slice whose shared data is c. p
// must not be in any slice yet.
func (s *Store) setRecord(p *Pointer, d Deposit, now mono.Time, c shared) {
	c.State = d.state()
	s.Batches.hold(d.Slice, d.header)
	s.Batches.extendExpiry(d.header, now.Add(d.TTLLeft))
	d.Slice.groupWith(&d.Slice.lastGroup, d.Server, c).add(p, &p.sliceEntry, uint16(d.Index))
	if c.State == Withdrawn && d.Server.ID != s.self {
		s.oldTombstones = append(s.oldTombstones, queuedTombstone{p, d.header.Sequence})
	}
}

// lacksProof reports whether d would add a batch membership proof to p: d carries the same record,
// and a proof for a salt for which p has none.
func (p *Pointer) lacksProof(d Deposit) bool {
	if d.Slice.list == nil || p.slice.list == nil {
		return false
	}
	slice, _ := p.SliceForSalt(d.Slice.Salt())
	return slice == nil && p.hasRecordOf(d)
}

// hasRecordOf reports whether d has the header of p, or a slice that is not stored yet and whose
// header has the same payload.
func (p *Pointer) hasRecordOf(d Deposit) bool {
	return d.header == p.Header() || (d.Slice.held == 0 && bytes.Equal(d.header.Signed.Payload, p.Record().Payload))
}

// addProof attaches the batch membership proof in d to p, as a new sliceEntry. The placements of p
// under the proof's salt move to the new entry.
func (s *Store) addProof(p *Pointer, d Deposit) {
	s.quota.count(p, -1)
	s.Batches.hold(d.Slice, p.Header())
	there, rest := shared{}, shared{State: p.State, Latency: p.Latency}
	for _, l := range p.places {
		if l.Salt == d.Slice.Salt() {
			there.places = append(there.places, l)
		} else {
			rest.places = append(rest.places, l)
		}
	}
	d.Slice.groupWith(&d.Slice.lastGroup, p.Server, there).add(p, p.addEntry(), uint16(d.Index))
	p.move(p, rest)
	s.quota.count(p, 1)
}

// drop deletes p and all its placements.
func (s *Store) drop(p *Pointer) {
	if p.State == Withdrawn && p.Server.runs > 0 {
		s.RunTable.keepWithdrawn(p)
	}
	s.changes++
	s.quota.count(p, -1)
	s.objects.remove(p)
	placements, old := p.PlacementList(), p.clearEntries()
	p.detach()
	s.Batches.releaseEntries(old)
	p.places = nil
	for _, l := range placements {
		s.removeFromDigest(l)
	}
	if p.Server.held == 0 {
		p.Server.moreEntries, p.Server.freeEntry = nil, 0
	}
	s.servers.deleteIfUnused(p.Server)
}
