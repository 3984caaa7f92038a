package pointers

import (
	"container/list"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A Run is what this node knows of one of a server's large batches (docs/protocol/runs.md): the key
// ranges that neighbors have offered, and the slices that it has pulled. Its identity is that of
// its objects, so it outlasts a restart of the server.
//
// Each change makes the run due. Package placement then brings everything else in line with it.
type Run struct {
	timed // entry in runTable.all

	Server  *Server
	Record  *wire.BatchRecord // any header; only the application, count and roots apply
	Sources []*Source
	Own     *Segment // set if this node is the server

	// Stale is set by each change. Package placement clears it, and maintains Progress.
	Stale      bool
	Progress   []Progress // by salt
	SuppliedAt mono.Time  // when this node last sent a neighbor some of its objects

	slices     []heldSlice
	used       load
	payer      idspace.ID // the neighbor that is charged for used
	live       int        // estimated number of objects that lookups can find
	withdrawal *Header    // the newest header that withdraws the run, or nil
	idle       *list.Element

	straysUntil mono.Time // see ExpectStrays

	// If the last source ended because the server was unresponsive: since when it has been, and
	// when the source's header expires.
	silentSince, silentUntil mono.Time
}

// Progress says how far a key range has been placed, from this node on.
type Progress struct {
	Missing  keyrange.Range // the keys that their roots are not known to hold
	Refused  keyrange.Range // those of them for which a node lacks capacity
	Vacating keyrange.Range // the keys that have left offers, and that their holders may still have
	Settling bool           // a withdrawal has not reached all holders
	Refusal  Refusal        // the largest one, which need not be a root's; zero if there is none

	NeedsTombstones bool // a removal may miss copies of its objects, or be undone by a replay
}

// A Refusal describes a node that lacks capacity.
type Refusal struct {
	By      idspace.ID
	Limit   wire.Limit
	Objects int
}

// An Offer is a key range of a run that a node should hold.
type Offer struct {
	ID      uint64
	Version uint32
	Salt    int
	Keys    keyrange.Range
	Removed keyrange.Heads // the objects in Keys that the server has taken out of the run
	Count   int            // estimated number of objects in Keys
	Pending bool           // the sender cannot supply all objects yet
	Ready   keyrange.Range // if Pending: the keys that it can supply
	Whole   bool           // the sender can supply the whole run
}

// Fingerprint identifies a version of an offer in digests and listings.
func (o Offer) Fingerprint() uint64 { return o.ID + uint64(o.Version) }

// Available returns the keys that the sender can supply.
func (o Offer) Available() keyrange.Range {
	if o.Pending {
		return o.Ready.Intersect(o.Keys)
	}
	return o.Keys
}

// Includes reports whether the offer applies to the object with the given key.
func (o Offer) Includes(head uint64) bool { return o.Keys.Has(head) && !o.Removed.Has(head) }

// A Source is an offer that this node has accepted. A run has at most one per branch and salt.
type Source struct {
	Offer
	Run     *Run
	Branch  *Branch
	Header  *Header
	Latency time.Duration // to the server

	// The remaining exported fields are maintained by package placement.
	AwaitUntil mono.Time // until when objects that this node lacks keep it from voting absent
	EndAt      mono.Time // when the source is dropped unless it is offered again; 0 for never

	inBranch int // index in Branch.sources
	memory   int // charged to runTable.offers
}

// A SourceUpdate is the argument of PutSource.
type SourceUpdate struct {
	Offer
	Deposit // without an object
}

// runTable is the part of a Store that holds runs.
type runTable struct {
	all      schedule[*Run] // by the time at which they are due
	byID     map[runID]*Run
	index    catalog.Set[*Run] // the slices
	lastID   catalog.ID
	lacking  map[*Run]bool // runs with a source whose objects are not all held
	idle     list.List     // of the runs whose slices no source needs, oldest first
	live     int           // sum of Run.live
	version  uint64        // see RunChanges
	wakeups  int64
	offers   offerTally
	overflow mono.Time // until when an offer that could not be recorded may apply
}

type runID struct {
	server     *Server
	app, roots string
	count      uint32
}

func idOfRun(sv *Server, rec *wire.BatchRecord) runID {
	return runID{sv, rec.App, string(rec.Roots), rec.Count}
}

// FindRun returns the run that a header of sv describes, or nil.
func (s *Store) FindRun(sv *Server, rec *wire.BatchRecord) *Run { return s.runs.byID[idOfRun(sv, rec)] }

// Runs returns all runs, in a deterministic order.
func (s *Store) Runs() []*Run { return slices.Clone(s.runs.all) }

// NumRuns returns the number of runs.
func (s *Store) NumRuns() int { return len(s.runs.all) }

// RunChanges returns a counter that increases whenever a change of a run can affect a lookup.
func (s *Store) RunChanges() uint64 { return s.runs.version }

// Wake makes r due, after the runs that were woken before.
func (s *Store) Wake(r *Run) {
	if r.at >= 0 {
		s.runs.wakeups++
		s.runs.all.set(r, mono.Time(math.MinInt64+s.runs.wakeups))
	}
}

// Invalidate marks r as stale, and wakes it.
func (s *Store) Invalidate(r *Run) {
	r.Stale = true
	s.Wake(r)
}

// Sleep sets the time at which r is due next.
func (s *Store) Sleep(r *Run, until mono.Time) { s.runs.all.set(r, until) }

// NextRun returns the run that is due first, or nil, and the time.
func (s *Store) NextRun() (*Run, mono.Time) {
	if r, ok := s.runs.all.first(); ok {
		return r, r.at
	}
	return nil, 0
}

// Source returns the source of r that a neighbor has offered, or nil. r may be nil.
func (r *Run) Source(from idspace.ID, copy wire.Copy, salt int) *Source {
	if r == nil {
		return nil
	}
	for _, src := range r.Sources {
		if src.Salt == salt && src.Branch.Copy == copy && src.Branch.Peer == from {
			return src
		}
	}
	return nil
}

// PutSource adds or replaces a source. If there is no capacity for it, PutSource drops the
// earlier version and returns nil. This node then votes on no object until the offer would expire.
func (s *Store) PutSource(u SourceUpdate, now mono.Time) *Source {
	r := s.FindRun(u.Server, u.Record)
	src := r.Source(u.From, u.Copy, u.Offer.Salt)
	if !s.admitsSource(u, src) {
		if src != nil {
			s.DropSource(src, now)
		}
		s.full(wire.Limit_LIMIT_BYTES)
		s.runs.overflow = max(s.runs.overflow, u.Deadline.Add(lease.Life))
		return nil
	}
	if r == nil {
		r = &Run{Server: u.Server, Record: u.Record, Progress: make([]Progress, u.Record.Salts())}
		s.addServer(u.Server)
		u.Server.runs++
		s.runs.byID[idOfRun(u.Server, u.Record)] = r
	}
	header := r.adopt(u.Deposit, now)
	if src == nil {
		b := s.branch(u.Server, u.From, u.Copy, false)
		src = &Source{Run: r, Branch: b, inBranch: len(b.sources)}
		r.Sources, b.sources = append(r.Sources, src), append(b.sources, src)
	} else {
		src.Branch.countOffer(src.Offer, -1)
	}
	src.Offer, src.Header, src.Latency, src.EndAt = u.Offer, header, u.Latency, 0
	src.Branch.countOffer(src.Offer, 1)
	s.runs.offers.charge(src, s.sourceMemory(u))
	s.setDeadline(src.Branch, u.Deadline)
	r.silentSince = 0
	s.runChanged(r)
	return src
}

// adopt returns the header that applies to an offer with the header of d. Sources with the same
// sequence share their newest header, and a withdrawal replaces all headers that are older.
func (r *Run) adopt(d Deposit, now mono.Time) *Header {
	h := newHeader(d.Server, d.Signed, d.Record)
	h.at = now.Add(d.LifeLeft)
	if w := r.withdrawal; w != nil && w.at > now && !h.Sequence.Above(w.Sequence) {
		return w
	}
	if h.Withdraws() {
		r.withdrawal = h
	}
	for _, src := range r.Sources {
		switch known := src.Header; {
		case h.Withdraws() && h.Sequence.Above(known.Sequence):
			src.Header = h
		case known.Sequence == h.Sequence && known.name == h.name:
			if h.Version.Above(known.Version) {
				known.Signed, known.Version = h.Signed, h.Version
			}
			known.at = max(known.at, h.at) // a neighbor must not be able to shorten the lifetime
			return known
		}
	}
	return h
}

// Withdraws reports whether h, the header of a run, withdraws it.
func (h *Header) Withdraws() bool { return !h.renewable() }

// DropSource deletes a source. The slices stay.
func (s *Store) DropSource(src *Source, now mono.Time) {
	r, b := src.Run, src.Branch
	r.Sources = slices.DeleteFunc(r.Sources, func(o *Source) bool { return o == src })
	var moved *Source
	b.sources, moved = swapRemove(b.sources, src.inBranch)
	moved.inBranch = src.inBranch
	b.countOffer(src.Offer, -1)
	s.runs.offers.charge(src, 0)
	if b.len == 0 {
		s.deleteBranch(b)
	}
	if len(r.Sources) == 0 && !src.Header.Withdraws() {
		r.withdrawal = nil
		r.silentSince, r.silentUntil = s.unresponsiveSince(r.Server, now), src.Header.at
	}
	s.runChanged(r)
}

// Active reports whether a source of r is not withdrawn.
func (r *Run) Active() bool {
	return slices.ContainsFunc(r.Sources, func(src *Source) bool { return !src.Header.Withdraws() })
}

// MayReturn reports whether r is inactive because its server has stopped, and may restart.
func (r *Run) MayReturn() bool { return !r.Active() && (r.withdrawal != nil || r.silentSince != 0) }

// DeleteRun deletes a run that has neither sources nor slices.
func (s *Store) DeleteRun(r *Run) {
	s.changes++
	s.runs.all.remove(r)
	delete(s.runs.byID, idOfRun(r.Server, r.Record))
	r.Server.runs--
	if r.Own != nil {
		r.Own.State.Run = nil // It may have expired while this node was suspended.
		// Its objects may return in another run.
		r.Server.straysUntil = r.StraysUntil()
	}
	s.deleteServerIfUnused(r.Server)
}

// runChanged updates what is derived from the sources and slices of r.
func (s *Store) runChanged(r *Run) {
	s.changes++
	s.runs.version++
	s.Invalidate(r)
	if r.Server.ID != s.self && slices.ContainsFunc(r.Sources, func(src *Source) bool { return src.Lacking() != keyrange.None }) {
		s.runs.lacking[r] = true
	} else {
		delete(s.runs.lacking, r)
	}
	switch idle := len(r.slices) > 0 && !r.Active(); {
	case idle && r.idle == nil:
		r.idle = s.runs.idle.PushBack(r)
	case !idle && r.idle != nil:
		s.runs.idle.Remove(r.idle)
		r.idle = nil
	}
	s.countLive(r)
}

// Lacking returns the keys of src whose objects this node should hold, but does not.
func (src *Source) Lacking() keyrange.Range {
	if src.Header.Withdraws() {
		return keyrange.None
	}
	return src.Keys.Minus(src.Run.Held(src.Salt))
}

// Sources returns the sources on an incoming branch.
func (b *Branch) Sources() []*Source { return slices.Clone(b.sources) }

// countOffer adds an offer to the digest of b if times is 1, and subtracts it if times is -1.
func (b *Branch) countOffer(o Offer, times int) {
	term := wire.SumOf(wire.AppendPrint(nil, o.Fingerprint()))
	if times < 0 {
		term = wire.Sum{}.Minus(term)
	}
	b.len += times
	b.changeDigest(b.sum.Plus(term))
}

// AddOffer records that o has been sent to a neighbor, and returns the outgoing branch.
func (s *Store) AddOffer(sv *Server, to Destination, o Offer) *Branch {
	s.changes++
	b := s.branch(sv, to.Peer, to.Copy, true)
	b.countOffer(o, 1)
	return b
}

// RemoveOffer reverses AddOffer.
func (s *Store) RemoveOffer(b *Branch, o Offer) {
	s.changes++
	b.countOffer(o, -1)
	if b.len == 0 {
		s.emptied = append(s.emptied, b)
	}
}
