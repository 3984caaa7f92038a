package pointers

import (
	"container/list"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Run is what this node knows of one of a server's large batches (docs/protocol/runs.md): the key
// ranges that neighbors have offered, and the slices that it has pulled. Its identity is that of
// its objects, so it outlasts a restart of the server.
//
// Each change makes the run due. Package placement then brings everything else in line with it.
type Run struct {
	timed // entry in RunTable.all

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

	straysUntil mono.Time  // see ExpectStrays
	overrides   []override // sorted by head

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
	memory   int // charged to RunTable.offers
}

// A SourceUpdate is the argument of PutSource.
type SourceUpdate struct {
	Offer
	Deposit // without an object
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

// adopt returns the header that applies to an offer with the header of d. Sources with the same
// sequence share their newest header, and a withdrawal replaces all headers that are older.
func (r *Run) adopt(d Deposit, now mono.Time) *Header {
	h := newHeader(d.Server, d.Signed, d.Record)
	h.at = now.Add(d.TTLLeft)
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

// Active reports whether a source of r is not withdrawn.
func (r *Run) Active() bool {
	return slices.ContainsFunc(r.Sources, func(src *Source) bool { return !src.Header.Withdraws() })
}

// MayReturn reports whether r is inactive because its server has stopped, and may restart.
func (r *Run) MayReturn() bool { return !r.Active() && (r.withdrawal != nil || r.silentSince != 0) }

// Lacking returns the keys of src whose objects this node should hold, but does not.
func (src *Source) Lacking() keyrange.Range {
	if src.Header.Withdraws() {
		return keyrange.None
	}
	return src.Keys.Minus(src.Run.Held(src.Salt))
}
