package pointers

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Key names what is published: an object of an application.
type Key struct {
	GUID idspace.ID
	App  string
}

// Compare orders keys by object, then by application.
func (k Key) Compare(o Key) int {
	return cmp.Or(idspace.Compare(k.GUID, o.GUID), strings.Compare(k.App, o.App))
}

// Valid reports whether messages can carry k.
func (k Key) Valid() bool { return len(k.App) <= wire.MaxApp && utf8.ValidString(k.App) }

// String is the key in traces.
func (k Key) String() string { return k.GUID.Short() + "/" + k.App }

// Sequence orders a server's records of one object: by the generation of the server, which rises
// when it restarts, then by a counter.
type Sequence struct{ Generation, Counter uint64 }

// SequenceOf is the sequence of a record's objects. Renewing the record does not change it, so
// that an object that was taken out of the batch in between stays withdrawn.
func SequenceOf(r *wire.BatchRecord) Sequence {
	generation, counter := r.Since()
	return Sequence{generation, counter}
}

// VersionOf orders the headers of one batch: each renewal has a higher version.
func VersionOf(r *wire.BatchRecord) Sequence { return Sequence{r.Generation, r.Counter} }

// Above reports whether s is higher than o.
func (s Sequence) Above(o Sequence) bool {
	return s.Generation > o.Generation || s.Generation == o.Generation && s.Counter > o.Counter
}

// String is the sequence in traces.
func (s Sequence) String() string { return fmt.Sprintf("%d.%d", s.Generation, s.Counter) }

// State says whether a pointer is offered to those who look for the object.
type State uint8

// The states of a pointer.
const (
	Live      State = iota
	Withdrawn       // a tombstone: the server no longer has the object
	Dead            // hidden: the server was found dead. A later sign of life makes it live again
)

var stateNames = [...]string{"live", "withdrawn", "dead"}

// String is the state in traces.
func (s State) String() string { return stateNames[s] }

// Pointer says that Server has an object. Only the Store changes it. A node may hold millions of
// pointers, so it keeps once, in their group, what they have in common.
type Pointer struct{ sliceEntry }

// sliceEntry is the place of a pointer in a batch slice. A pointer has one entry for each salt
// under which its proof came: this node's own objects have several.
type sliceEntry struct {
	*group
	index   uint16 // in the slice, which has no more than wire.MaxItems
	inGroup uint16 // the index in group.pointers
	next    int32  // the next entry's index in Server.moreEntries, plus one; zero after the last
}

// GUID is the object.
func (p *Pointer) GUID() idspace.ID { return p.slice.GUID(int32(p.index)) }

// Key is what is published.
func (p *Pointer) Key() Key { return Key{p.GUID(), p.slice.app} }

// Header is the newest header of the pointer's batch.
func (p *Pointer) Header() *Header { return p.slice.header }

// Record is the signed record of the header.
func (p *Pointer) Record() *wire.SignedRecord { return p.slice.header.Signed }

// Sequence is the sequence of the record's objects.
func (p *Pointer) Sequence() Sequence { return p.slice.header.Sequence }

// Expires is when the record runs out.
func (p *Pointer) Expires() mono.Time { return p.slice.header.at }

// Deadline is when the pointer is forgotten unless the server gives a sign of life: at the latest
// deadline of the branches that brought it, or when its record runs out.
func (p *Pointer) Deadline() (until mono.Time) {
	for l := range p.received() {
		until = max(until, l.branch.at)
	}
	return min(until, p.Expires())
}

func (p *Pointer) live(now mono.Time) bool { return p.State == Live && p.Deadline() > now }

// Alone reports whether the pointer is the only one of its batch, which needs no proof.
func (p *Pointer) Alone() bool { return p.slice.list == nil }

// CameIn reports whether a slice brought the pointer. Other slices only added proofs.
func (p *Pointer) CameIn(slice *BatchSlice) bool { return p.slice == slice }

// SliceUnder returns the slice that proves the pointer under a salt, and the pointer's index there;
// nil if there is none.
func (p *Pointer) SliceUnder(salt int) (slice *BatchSlice, index int32) {
	if e := p.entryFor(salt); e.slice.proves(salt) {
		return e.slice, int32(e.index)
	}
	return nil, 0
}

// Proof proves that the pointer's object belongs to the batch, under a salt. It is nil if the
// batch has only this object.
func (p *Pointer) Proof() (list []byte, salt int) {
	if p.slice.list == nil {
		return nil, 0
	}
	return p.slice.list.Prove([]int32{int32(p.index)}), p.slice.Salt()
}

// size is how many bytes of records and proofs p counts for.
func (p *Pointer) size() (n int) {
	for e := range p.entries() {
		n += e.slice.bytesEach
	}
	return n
}

// entries are the places of p in slices.
func (p *Pointer) entries() iter.Seq[*sliceEntry] {
	return func(yield func(*sliceEntry) bool) {
		for e := &p.sliceEntry; e != nil && yield(e); e = p.after(e) {
		}
	}
}

// after is the entry that follows e, nil after the last.
func (p *Pointer) after(e *sliceEntry) *sliceEntry {
	if e.next == 0 {
		return nil
	}
	return &p.Server.moreEntries[e.next-1]
}

// entryFor is the entry whose group lists the placements under a salt: the one that proves the
// pointer under this salt, otherwise the first.
func (p *Pointer) entryFor(salt int) *sliceEntry {
	for e := range p.entries() {
		if e.slice.proves(salt) {
			return e
		}
	}
	return &p.sliceEntry
}

// entryIn is the entry of p in a group.
func (p *Pointer) entryIn(g *group) *sliceEntry {
	for e := range p.entries() {
		if e.group == g {
			return e
		}
	}
	return nil
}

// addEntry returns a further entry of p, which is in no group yet.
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

// clearEntries frees all entries of p but the first. It returns copies of all, so that the caller
// can take p out of their groups when it has left them.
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

// standAlone gives a forgotten pointer a slice of its own, so that whoever still has the pointer
// can ask what it was when the rest of its slice has changed.
func (p *Pointer) standAlone() {
	if t := p.slice; t.list != nil {
		own := &BatchSlice{
			Roots: t.Roots, name: t.name, app: t.app, guid: p.GUID(), objects: 1, bytesEach: t.bytesEach, header: t.header,
		}
		p.sliceEntry = sliceEntry{group: &group{
			shared: shared{State: p.State, Latency: p.Latency}, Server: p.Server, slice: own,
		}}
	}
}

// String is the pointer in traces.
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

// nearer orders the pointers of one object: live ones first, and among these the servers last
// that a neighbor has called dead; then by latency. The server's ID breaks ties, so that the
// order is the same everywhere.
func nearer(a, b *Pointer) int {
	return cmp.Or(
		cmp.Compare(min(a.State, Withdrawn), min(b.State, Withdrawn)),
		cmp.Compare(min(a.Server.calledDead, 1), min(b.Server.calledDead, 1)),
		cmp.Compare(a.Latency, b.Latency),
		idspace.Compare(a.Server.ID, b.Server.ID),
	)
}

// PlacementList lists the placements of p.
func (p *Pointer) PlacementList() []Placement { return slices.Collect(p.Placements()) }
