package leafset_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"pgregory.net/rapid"
)

// ring is a reference implementation of Set. It derives each side by sorting the members together
// with self and stepping around the result.
type ring struct {
	self    idspace.ID
	perSide int
	members []idspace.ID
}

// side returns up to perSide members, starting next to self. step is +1 for clockwise and -1 for
// counterclockwise.
func (r *ring) side(step int) []idspace.ID {
	all := append(slices.Clone(r.members), r.self)
	slices.SortFunc(all, idspace.Compare)
	at := slices.Index(all, r.self)
	var side []idspace.ID
	for i := 1; i < len(all) && len(side) < r.perSide; i++ {
		side = append(side, all[((at+step*i)%len(all)+len(all))%len(all)])
	}
	return side
}

// trim removes and returns the members that are on neither side.
func (r *ring) trim() (gone []idspace.ID) {
	cw, ccw := r.side(1), r.side(-1)
	for _, id := range r.members {
		if !slices.Contains(cw, id) && !slices.Contains(ccw, id) {
			gone = append(gone, id)
		}
	}
	r.members = slices.DeleteFunc(r.members, func(id idspace.ID) bool { return slices.Contains(gone, id) })
	return gone
}

func (r *ring) insert(id idspace.ID) (evicted []idspace.ID, ok bool) {
	if id == r.self || slices.Contains(r.members, id) {
		return nil, false
	}
	r.members = append(r.members, id)
	gone := r.trim()
	if slices.Contains(gone, id) {
		return nil, false
	}
	return gone, true
}

// smallID generates IDs with a random first or last byte and zeros elsewhere, which gives a mix of
// very close and distant nodes.
var smallID = rapid.Custom(func(t *rapid.T) (id idspace.ID) {
	id[rapid.SampledFrom([]int{0, 0, 19}).Draw(t, "where")] = rapid.Byte().Draw(t, "byte")
	return id
})

type pair struct {
	fast     *leafset.Set
	slow     *ring
	suspects []idspace.ID
	usedIDs  []idspace.ID

	snapshot string // the set's contents at the last comparison
	changes  uint64
}

func (p *pair) anyID(t *rapid.T) idspace.ID {
	if rapid.Bool().Draw(t, "reuse ID") {
		return rapid.SampledFrom(p.usedIDs).Draw(t, "met")
	}
	id := smallID.Draw(t, "new")
	p.usedIDs = append(p.usedIDs, id)
	return id
}

func (p *pair) insert(t *rapid.T) {
	id := p.anyID(t)
	wants := p.fast.Wants(id)
	evicted, ok := p.fast.Insert(id)
	wantEvicted, wantOK := p.slow.insert(id)
	slices.SortFunc(evicted, idspace.Compare)
	slices.SortFunc(wantEvicted, idspace.Compare)
	if ok != wantOK || wants != ok || !slices.Equal(evicted, wantEvicted) {
		t.Fatalf("insert %v: %v %v (wanted %v), want %v %v", id, evicted, ok, wants, wantEvicted, wantOK)
	}
	p.suspects = slices.DeleteFunc(p.suspects, func(id idspace.ID) bool { return slices.Contains(evicted, id) })
}

func (p *pair) remove(t *rapid.T) {
	id := p.anyID(t)
	at := slices.Index(p.slow.members, id)
	if got := p.fast.Remove(id); got != (at >= 0) {
		t.Fatalf("remove %v: %v", id, got)
	}
	if at >= 0 {
		p.slow.members = slices.Delete(p.slow.members, at, at+1)
	}
	p.suspects = slices.DeleteFunc(p.suspects, func(s idspace.ID) bool { return s == id })
}

func (p *pair) setState(t *rapid.T) {
	id := p.anyID(t)
	state := rapid.SampledFrom([]leafset.State{leafset.Alive, leafset.Suspect}).Draw(t, "state")
	p.fast.SetState(id, state)
	p.suspects = slices.DeleteFunc(p.suspects, func(s idspace.ID) bool { return s == id })
	if state == leafset.Suspect && slices.Contains(p.slow.members, id) {
		p.suspects = append(p.suspects, id)
	}
}

func (p *pair) compare(t *rapid.T) {
	if err := p.fast.Check(); err != nil {
		t.Fatal(err)
	}
	up, down := p.fast.Span()
	snapshot, changes := fmt.Sprint(p.fast, up, down), p.fast.Changes()
	if snapshot != p.snapshot && changes == p.changes && p.snapshot != "" {
		t.Fatalf("%s became %s, and no change was counted", p.snapshot, snapshot)
	}
	p.snapshot, p.changes = snapshot, changes
	cw, ccw := p.slow.side(1), p.slow.side(-1)
	if !slices.Equal(p.fast.CW(), cw) || !slices.Equal(p.fast.CCW(), ccw) {
		t.Fatalf("sides %v %v, want %v %v", p.fast.CW(), p.fast.CCW(), cw, ccw)
	}
	n := rapid.IntRange(0, p.slow.perSide+1).Draw(t, "n")
	var nearest []idspace.ID
	for _, id := range append(slices.Clone(cw[:min(n, len(cw))]), ccw[:min(n, len(ccw))]...) {
		if !slices.Contains(nearest, id) {
			nearest = append(nearest, id)
		}
	}
	if got := p.fast.Nearest(n); !slices.Equal(got, nearest) {
		t.Fatalf("nearest %d: %v, want %v", n, got, nearest)
	}
	all := p.fast.All()
	slices.SortFunc(all, idspace.Compare)
	slices.SortFunc(p.slow.members, idspace.Compare)
	if !slices.Equal(all, p.slow.members) || p.fast.Len() != len(all) {
		t.Fatalf("all %v (%d), want %v", all, p.fast.Len(), p.slow.members)
	}
	if want := len(all) <= p.slow.perSide; p.fast.Wraps() != want {
		t.Fatalf("Wraps = %v with %d members", !want, len(all))
	}
	p.compareNode(t, rapid.SampledFrom(p.usedIDs).Draw(t, "asked"))
}

func (p *pair) compareNode(t *rapid.T, id idspace.ID) {
	if p.fast.Has(id) != slices.Contains(p.slow.members, id) {
		t.Fatalf("Has(%v) = %v", id, p.fast.Has(id))
	}
	if p.fast.Suspected(id) != slices.Contains(p.suspects, id) {
		t.Fatalf("Suspected(%v) = %v", id, p.fast.Suspected(id))
	}
	if got, want := p.fast.Covers(id), p.covers(id); got != want {
		t.Fatalf("Covers(%v) = %v", id, got)
	}
}

// covers is the reference for Set.Covers. It is false only if the set is full and id falls in the
// gap between the farthest members of the two sides.
func (p *pair) covers(id idspace.ID) bool {
	if len(p.slow.members) < 2*p.slow.perSide || id == p.slow.self {
		return true
	}
	wider := &ring{self: p.slow.self, perSide: len(p.slow.members) + 1, members: slices.Clone(p.slow.members)}
	if !slices.Contains(wider.members, id) {
		wider.members = append(wider.members, id)
	}
	at := slices.Index(wider.side(1), id)
	return slices.Contains(p.slow.members, id) || at < p.slow.perSide || at > p.slow.perSide
}

func TestSetMatchesReference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		self := smallID.Draw(t, "self")
		perSide := rapid.IntRange(1, 5).Draw(t, "perSide")
		p := &pair{
			fast: leafset.New(self, perSide), slow: &ring{self: self, perSide: perSide}, usedIDs: []idspace.ID{self},
		}
		t.Repeat(map[string]func(*rapid.T){
			"insert": p.insert, "insert2": p.insert, "remove": p.remove, "setState": p.setState, "": p.compare,
		})
	})
}

func small(bytes ...byte) (ids []idspace.ID) {
	for _, b := range bytes {
		ids = append(ids, idspace.ID{b})
	}
	return ids
}

func newSet(perSide int, self byte, members ...byte) *leafset.Set {
	s := leafset.New(idspace.ID{self}, perSide)
	for _, id := range small(members...) {
		s.Insert(id)
	}
	return s
}

func TestSingleMemberIsOnBothSides(t *testing.T) {
	s := newSet(2, 10, 200)
	if !slices.Equal(s.CW(), small(200)) || !slices.Equal(s.CCW(), small(200)) || s.Len() != 1 {
		t.Errorf("set is %v", s)
	}
	if !s.Wraps() || !s.Covers(idspace.ID{99}) {
		t.Error("two nodes do not cover their ring")
	}
}

func TestEmptySetWraps(t *testing.T) {
	s := newSet(2, 10)
	if !s.Wraps() || !s.Covers(idspace.ID{99}) || s.Len() != 0 || len(s.All()) != 0 {
		t.Error("a lone node does not cover its ring")
	}
}

func TestFullSetCoversOnlyItsArc(t *testing.T) {
	s := newSet(2, 10, 20, 30, 250, 240)
	for id, want := range map[byte]bool{10: true, 15: true, 30: true, 31: false, 100: false, 239: false, 240: true, 255: true, 0: true} {
		if got := s.Covers(idspace.ID{id}); got != want {
			t.Errorf("Covers(%d) = %v", id, got)
		}
	}
	if s.Wraps() {
		t.Error("Wraps = true for a full set")
	}
}

func TestInsertEvictsFarthestOfSide(t *testing.T) {
	s := newSet(2, 10, 20, 30, 250, 240)
	evicted, ok := s.Insert(idspace.ID{12})
	if !ok || !slices.Equal(evicted, small(30)) {
		t.Errorf("evicted %v, %v", evicted, ok)
	}
	if got, want := s.String(), "f0000000 fa000000 | 0c000000 14000000"; got != want {
		t.Errorf("set is %q, want %q", got, want)
	}
	s.SetState(idspace.ID{12}, leafset.Suspect)
	if got, want := s.String(), "f0000000 fa000000 | 0c000000? 14000000"; got != want {
		t.Errorf("set is %q, want %q", got, want)
	}
}

func TestSidesAreSortedByDistance(t *testing.T) {
	s := newSet(3, 10, 240, 20, 250, 30, 5, 40)
	if !slices.Equal(s.CW(), small(20, 30, 40)) || !slices.Equal(s.CCW(), small(5, 250, 240)) {
		t.Errorf("set is %v", s)
	}
	if got := s.Nearest(1); !slices.Equal(got, small(20, 5)) {
		t.Errorf("nearest is %v", got)
	}
}

func TestNewPanicsWithoutRoomOnASide(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("New did not panic for perSide = 0")
		}
	}()
	leafset.New(idspace.ID{}, 0)
}
