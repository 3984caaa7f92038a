package pointers

import (
	"bytes"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Store keeps the pointers that are at this node.
type Store struct {
	tally
	limits        Limits
	objects       table
	servers       map[wire.ServerRef]*Server
	slices        []*BatchSlice     // those with pointers here, in no order; BatchSlice.inStore is the index
	expiries      schedule[*Header] // by when their records run out
	deadlines     schedule[*Branch] // of incoming branches
	oldTombstones []datedTombstone  // of other servers, oldest first; some are none any more
	emptied       []*Branch         // see Emptied
	counts        Counts
	changes       uint64 // see Changes
	lastServers   lastServers
	lastTerm      lastTerm
}

// Counts says what happened in a Store since it began.
type Counts struct {
	Refused uint64                            // deposits refused because of a limit
	Because [wire.Limit_LIMIT_PEER + 1]uint64 // of them, by which limit
	Evicted uint64                            // pointers that gave way to another server's
	Expired uint64
}

// New returns the empty store of node self.
func New(self idspace.ID, limits Limits) *Store {
	return &Store{
		tally:   tally{self: self, peers: make(map[idspace.ID]load)},
		limits:  limits.WithDefaults(),
		objects: newTable(),
		servers: make(map[wire.ServerRef]*Server),
	}
}

// Deposit is a pointer that a neighbor, or this node itself, stores here.
type Deposit struct {
	Signed      *wire.SignedRecord // of the pointer
	Record      *wire.BatchRecord  // what Signed says
	Slice       *BatchSlice
	Index       int32     // of the object, in Slice
	Server      *Server   // from UpdateServer
	Copy        wire.Copy // the kind of copy that is stored
	Salt, Roots int
	From        idspace.ID    // the sender; this node itself for objects that it serves
	Latency     time.Duration // to the server; negative if unknown: the latency known so far stays
	LifeLeft    time.Duration // until the record runs out
	Deadline    mono.Time     // the deadline of the branch, by the newest token

	header *Header // see findHeader
}

// Key is the object of d.
func (d Deposit) Key() Key { return Key{GUID: d.Slice.GUID(d.Index), App: d.Record.App} }

// size is for how many bytes of records and proofs the pointer counts.
func (d Deposit) size() int { return d.Slice.bytesEach }

// Print stands for the pointer in listings.
func (d Deposit) Print() uint64 {
	return newHeader(d.Server, d.Signed, d.Record).termOf(d.Key(), d.Salt, d.Roots).Hi
}

// state is the state of a pointer made of d.
func (d Deposit) state() State {
	switch {
	case d.Record.Withdrawn:
		return Withdrawn
	case !d.Server.Alive():
		return Dead
	}
	return Live
}

// Result says what became of a deposit.
type Result struct {
	Kind    ResultKind
	Pointer *Pointer // what the store holds now for this object and server; nil if nothing
	Fresh   bool     // the pointer had not come along this branch, under this salt, before
	Evicted *Pointer // the pointer that gave way, nil if none did
	State   State    // the state now
	Was     State    // Same, Renewed: the state before
	Proven  bool     // Same: it has brought a proof under another salt

	Limit wire.Limit // Full: which limit
}

// ResultKind tells results apart.
type ResultKind uint8

// The results of a deposit.
const (
	Stored  ResultKind = iota // the pointer is new here
	Renewed                   // its sequence is above the one held
	Same                      // its sequence is held: its sender is noted, its life is not extended
	Older                     // a higher sequence is held
	Full                      // a limit forbids it
	NotHeld                   // it withdraws what is not held, and there is no room for a tombstone
	Ignored                   // its record has run out
)

var resultNames = [...]string{"stored", "renewed", "same", "older", "full", "not held", "ignored"}

// String is the result in traces.
func (k ResultKind) String() string { return resultNames[k] }

// Put stores a deposit, if its sequence and the limits allow.
func (s *Store) Put(d Deposit, now mono.Time) Result {
	key := d.Key()
	p := s.Find(key, d.Server.ID)
	if p != nil && p.Expires() <= now {
		s.drop(p)
		s.counts.Expired++
		p = nil
	}
	if d.LifeLeft <= 0 || d.Deadline <= now {
		return Result{Kind: Ignored}
	}
	s.lastServers.remove(s.objects.hash(key), d.Server.ID)
	s.findHeader(&d, now)
	switch {
	case p == nil:
		return s.putNew(d, now)
	case p.Sequence().Above(d.header.Sequence):
		return Result{Kind: Older, Pointer: p}
	}
	limit, fits := s.admitsAgain(p, d)
	if !fits && !d.Record.Withdrawn {
		return s.full(limit)
	}
	result := Result{Kind: Same, Pointer: p, Was: p.State}
	if d.header.Sequence.Above(p.Sequence()) {
		var ok bool
		if result.Evicted, limit, ok = s.admitsRenewal(p, d); !ok {
			return s.full(limit)
		}
		s.evict(result.Evicted)
		result.Kind = Renewed
		s.renew(p, d, now)
		s.limitTombstones()
	} else if p.lacksProof(d) {
		s.addProof(p, d)
		result.Proven = true
	}
	// Of several paths, the shortest says most about the distance.
	if d.Latency >= 0 && (result.Kind == Renewed || d.Latency < p.Latency) {
		p.move(p, shared{p.State, d.Latency, p.places})
	}
	if fits {
		result.Fresh = s.receive(p, d)
	}
	result.State = p.State
	return result
}

// putNew stores a pointer that is not held.
func (s *Store) putNew(d Deposit, now mono.Time) Result {
	other := s.servers[prefix(d.Server.ID)]
	clash := other != nil && other != d.Server // two identifiers have the same beginning
	if d.Record.Withdrawn && (clash || !s.admitsTombstone(d)) {
		return Result{Kind: NotHeld}
	}
	evict, limit, ok := s.admits(d)
	if !ok || clash {
		return s.full(limit)
	}
	s.evict(evict)
	s.remember(d.Server)
	p, from := new(Pointer), s.source(d)
	s.setRecord(p, d, now, shared{Latency: max(d.Latency, 0), places: []place{from}})
	s.objects.insert(s.objects.hash(p.Key()), p)
	s.countOn(Placement{p, from})
	s.count(p, 1)
	s.setDeadline(from.branch, d.Deadline)
	return Result{Kind: Stored, Pointer: p, Fresh: true, State: p.State, Evicted: evict}
}

// evict drops a pointer that gives way to another, if there is one.
func (s *Store) evict(p *Pointer) {
	if p != nil {
		s.drop(p)
		s.counts.Evicted++
	}
}

// full is the result of a deposit that a limit forbids.
func (s *Store) full(limit wire.Limit) Result {
	s.counts.Refused++
	s.counts.Because[limit]++
	return Result{Kind: Full, Limit: limit}
}

// receive puts p on the branch along which it came; fresh if it was not there.
func (s *Store) receive(p *Pointer, d Deposit) (fresh bool) {
	from := s.source(d)
	if fresh = !p.isAt(from); fresh {
		s.count(p, -1)
		s.add(Placement{p, from})
		s.count(p, 1)
	}
	s.setDeadline(from.branch, d.Deadline)
	return fresh
}

// source is the incoming branch and the salt of a deposit.
func (s *Store) source(d Deposit) place {
	s.changes++
	return place{s.branch(d.Server, d.From, d.Copy, false), d.Salt, d.Roots}
}

// setDeadline makes an incoming branch last until then, if it does not last longer.
func (s *Store) setDeadline(b *Branch, until mono.Time) {
	if until > b.at || b.pos == 0 {
		s.deadlines.set(b, max(until, b.at))
	}
}

// Renew replaces the record of a pointer that is held by a newer one, whoever sent this.
func (s *Store) Renew(d Deposit, now mono.Time) (p *Pointer, ok bool) {
	p = s.Find(d.Key(), d.Server.ID)
	if p == nil || d.LifeLeft <= 0 {
		return nil, false
	}
	if s.findHeader(&d, now); !d.header.Sequence.Above(p.Sequence()) || !s.hasBytesFor(p, d) {
		return nil, false
	}
	if evict, _, ok := s.admitsRenewal(p, d); evict != nil || !ok {
		return nil, false
	}
	s.renew(p, d, now)
	s.limitTombstones()
	return p, true
}

// renew replaces the record of a pointer by one of a higher sequence. The pointer stays on its
// branches.
func (s *Store) renew(p *Pointer, d Deposit, now mono.Time) {
	s.changes++
	s.count(p, -1)
	var places []place
	for l := range p.Placements() {
		places = append(places, l.place)
		l.branch.sum = l.branch.sum.Minus(p.term(l.Salt, l.Roots))
	}
	old := p.clearEntries()
	s.setRecord(p, d, now, shared{Latency: p.Latency, places: places})
	s.leave(old)
	for _, l := range places {
		l.branch.changeDigest(l.branch.sum.Plus(p.term(l.Salt, l.Roots)))
	}
	s.count(p, 1)
}

// setRecord gives p, which has no record, the one of d, and puts it into the group with this in
// common.
func (s *Store) setRecord(p *Pointer, d Deposit, now mono.Time, c shared) {
	c.State = d.state()
	s.hold(d.Slice, d.header)
	s.expiries.set(d.header, max(d.header.at, now.Add(d.LifeLeft))) // the longest life that a sender gives
	d.Slice.groupWith(&d.Slice.lastGroup, d.Server, c).add(p, &p.sliceEntry, uint16(d.Index))
	if c.State == Withdrawn && d.Server.ID != s.self {
		s.oldTombstones = append(s.oldTombstones, datedTombstone{p, d.header.Sequence})
	}
}

// lacksProof reports whether a deposit of the record that p has brings a proof under another
// salt.
func (p *Pointer) lacksProof(d Deposit) bool {
	if d.Slice.list == nil || p.slice.list == nil {
		return false
	}
	slice, _ := p.SliceUnder(d.Slice.Salt())
	return slice == nil && (d.header == p.Header() || d.Slice.held == 0 && bytes.Equal(d.header.Signed.Payload, p.Record().Payload))
}

// addProof gives p a further proof, with an entry that lists the placements under its salt from
// now on.
func (s *Store) addProof(p *Pointer, d Deposit) {
	s.count(p, -1)
	s.hold(d.Slice, p.Header())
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
	s.count(p, 1)
}

// leave takes a pointer out of the groups in which it had these entries.
func (s *Store) leave(entries []sliceEntry) {
	for _, e := range entries {
		e.group.remove(e.inGroup)
		s.release(e.slice)
	}
}

// drop forgets p.
func (s *Store) drop(p *Pointer) {
	s.changes++
	s.count(p, -1)
	s.objects.remove(p)
	placements, old := p.PlacementList(), p.clearEntries()
	p.standAlone()
	s.leave(old)
	p.places = nil
	for _, l := range placements {
		s.countOff(l)
	}
	if p.Server.held == 0 {
		p.Server.moreEntries, p.Server.freeEntry = nil, 0
	}
	s.forget(p.Server)
}
