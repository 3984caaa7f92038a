package pointers

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Key identifies a published object within an application.
type Key struct {
	GUID idspace.ID
	App  string
}

// Compare orders keys by GUID, then by application.
func (k Key) Compare(o Key) int {
	return cmp.Or(idspace.Compare(k.GUID, o.GUID), strings.Compare(k.App, o.App))
}

// Valid reports whether the application name is valid UTF-8 and within the wire format's length
// limit.
func (k Key) Valid() bool { return len(k.App) <= wire.MaxApp && utf8.ValidString(k.App) }

// String formats the key for traces.
func (k Key) String() string { return k.GUID.Short() + "/" + k.App }

// Sequence orders one server's records for an object: first by the server's generation, which
// increases with each restart, then by a counter.
type Sequence struct{ Generation, Counter uint64 }

// SequenceOf returns the sequence at which the objects of batch r were published. Renewing the
// header does not change this sequence, so a renewal cannot override the later withdrawal of an
// object in the batch.
func SequenceOf(r *wire.BatchRecord) Sequence {
	generation, counter := r.Since()
	return Sequence{generation, counter}
}

// VersionOf returns the sequence of the header r itself, which increases with each renewal.
func VersionOf(r *wire.BatchRecord) Sequence { return Sequence{r.Generation, r.Counter} }

// Above reports whether s is higher than o.
func (s Sequence) Above(o Sequence) bool {
	return s.Generation > o.Generation || (s.Generation == o.Generation && s.Counter > o.Counter)
}

// String formats the sequence for traces.
func (s Sequence) String() string { return fmt.Sprintf("%d.%d", s.Generation, s.Counter) }

// State determines whether lookups return a pointer. Only Live pointers are returned.
type State uint8

// Pointer states.
const (
	Live      State = iota
	Withdrawn       // a tombstone: the server no longer has the object
	Dead            // hidden because the server was found dead; reverts to Live if it returns
)

var stateNames = [...]string{"live", "withdrawn", "dead"}

// String returns the name of the state, for traces.
func (s State) String() string { return stateNames[s] }

// Pointer records that a server has an object. Only the Store may modify it. A node may hold
// millions of pointers, so the data that several have in common is stored once, in their group.
type Pointer struct{ sliceEntry }

// sliceEntry is a pointer's position in the BatchSlice that proves its membership in a batch. Each
// salt has a separate proof, so a pointer may have several entries. This is usual for this node's
// own objects.
type sliceEntry struct {
	*group
	index   uint16 // index in the slice; less than wire.MaxItems
	inGroup uint16 // index in group.pointers
	next    int32  // 1 + index of the next entry in Server.moreEntries; 0 for the last
}

// GUID returns the object's identifier.
func (p *Pointer) GUID() idspace.ID { return p.slice.GUID(int32(p.index)) }

// Key returns the object's GUID and application.
func (p *Pointer) Key() Key { return Key{p.GUID(), p.slice.app} }

// Header returns the newest header of the pointer's batch.
func (p *Pointer) Header() *Header { return p.slice.header }

// Record returns the signed record of the pointer's header.
func (p *Pointer) Record() *wire.SignedRecord { return p.slice.header.Signed }

// Sequence returns the sequence of the pointer's record.
func (p *Pointer) Sequence() Sequence { return p.slice.header.Sequence }

// Expires returns the time at which the pointer's record expires.
func (p *Pointer) Expires() mono.Time { return p.slice.header.at }

// Deadline returns the time at which p expires unless it is refreshed: the latest deadline of its
// incoming branches, or the expiry of its record if that is earlier.
func (p *Pointer) Deadline() (until mono.Time) {
	for l := range p.incoming() {
		until = max(until, l.branch.at)
	}
	return min(until, p.Expires())
}

func (p *Pointer) live(now mono.Time) bool { return p.State == Live && p.Deadline() > now }

// IsSingle reports whether p belongs to a batch of one, and so needs no proof.
func (p *Pointer) IsSingle() bool { return p.slice.list == nil }

// StoredFrom reports whether p was created from slice. It is false for a slice that only added a
// proof for another salt.
func (p *Pointer) StoredFrom(slice *BatchSlice) bool { return p.slice == slice }

// SliceForSalt returns the BatchSlice that holds the batch membership proof of p for salt, and the
// index of p in that slice. The slice is nil if p has no proof for that salt.
func (p *Pointer) SliceForSalt(salt int) (slice *BatchSlice, index int32) {
	if e := p.entryFor(salt); e.slice.proves(salt) {
		return e.slice, int32(e.index)
	}
	return nil, 0
}

// Proof returns a proof that the pointer's object belongs to its batch, and the salt to which the
// proof applies. The proof is nil for a batch of one.
func (p *Pointer) Proof() (list []byte, salt int) {
	if p.slice.list == nil {
		return nil, 0
	}
	return p.slice.list.Prove([]int32{int32(p.index)}), p.slice.Salt()
}

// entries iterates over the slice entries of p.
func (p *Pointer) entries() iter.Seq[*sliceEntry] {
	return func(yield func(*sliceEntry) bool) {
		for e := &p.sliceEntry; e != nil && yield(e); e = p.after(e) {
		}
	}
}

// after returns the entry of p that follows e, or nil if e is the last.
func (p *Pointer) after(e *sliceEntry) *sliceEntry {
	if e.next == 0 {
		return nil
	}
	return &p.Server.moreEntries[e.next-1]
}

// entryFor returns the sliceEntry through which the placements of p for salt are stored: the entry
// with a proof for salt or, if there is none, the first entry.
func (p *Pointer) entryFor(salt int) *sliceEntry {
	for e := range p.entries() {
		if e.slice.proves(salt) {
			return e
		}
	}
	return &p.sliceEntry
}

// entryIn returns the entry of p that belongs to g, or nil.
func (p *Pointer) entryIn(g *group) *sliceEntry {
	for e := range p.entries() {
		if e.group == g {
			return e
		}
	}
	return nil
}

// addEntry appends an empty entry to p and returns it. The caller must add it to a group.
func (p *Pointer) addEntry() *sliceEntry {
	sv := p.Server
	at := sv.freeEntry
	if at == 0 {
		sv.moreEntries = append(sv.moreEntries, sliceEntry{})
		at = int32(len(sv.moreEntries))
	}
	added := &sv.moreEntries[at-1]
	sv.freeEntry, added.next = added.next, 0
	last := &p.sliceEntry
	for last.next != 0 {
		last = p.after(last)
	}
	last.next = at
	return added
}

// clearEntries frees all entries of p except the first. It returns copies of all entries, which the
// caller passes to BatchTable.releaseEntries to remove p from their groups.
func (p *Pointer) clearEntries() (left []sliceEntry) {
	for e := range p.entries() {
		left = append(left, *e)
	}
	sv := p.Server
	for p.next != 0 {
		at := p.next
		e := &sv.moreEntries[at-1]
		p.next = e.next
		*e, sv.freeEntry = sliceEntry{next: sv.freeEntry}, at
	}
	return left
}

// detach copies the key and state of a deleted pointer out of its shared slice and group. Callers
// that still hold the pointer can then read them even after the shared slice has been compacted.
func (p *Pointer) detach() {
	if t := p.slice; t.list != nil {
		own := &BatchSlice{
			Roots: t.Roots, name: t.name, app: t.app, guid: p.GUID(), objects: 1, bytesEach: t.bytesEach, memoryEach: t.memoryEach, header: t.header,
		}
		p.sliceEntry = sliceEntry{group: &group{
			State: p.State, Latency: p.Latency, Server: p.Server, slice: own,
		}}
	}
}

// String formats the pointer and its placements for traces.
func (p *Pointer) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v at %s seq=%v %v latency=%v until=%v", p.Key(), p.Server.ID.Short(), p.Sequence(), p.State, p.Latency, p.Deadline())
	for l := range p.Placements() {
		arrow := "←"
		if l.branch.Out {
			arrow = "→"
		}
		fmt.Fprintf(&b, " %s%d/%d%s%s", l.branch.Copy.Name(), l.Salt, l.Roots, arrow, l.branch.Peer.Short())
	}
	return b.String()
}

// comparePointers orders the pointers of one object by preference: live pointers first, then
// servers that no neighbor has reported dead, then lower latency. Ties are broken by server ID, so
// that the order is deterministic.
func comparePointers(a, b *Pointer) int {
	return cmp.Or(
		cmp.Compare(min(a.State, Withdrawn), min(b.State, Withdrawn)),
		cmp.Compare(min(a.Server.reportedDeadAt, 1), min(b.Server.reportedDeadAt, 1)),
		cmp.Compare(a.Latency, b.Latency),
		idspace.Compare(a.Server.ID, b.Server.ID),
	)
}

// PlacementList returns the placements of p as a slice.
func (p *Pointer) PlacementList() []Placement { return slices.Collect(p.Placements()) }
