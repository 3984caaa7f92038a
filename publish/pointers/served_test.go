package pointers_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"pgregory.net/rapid"
)

// servedModel pairs a Served with a naive model of it. The model identifies each batch by a header
// number. It tracks the batch of each object and the renewal time of each batch.
type servedModel struct {
	*pointers.Served
	under   map[pointers.Key]int // header number of each object; 0 if unsigned
	due     map[int]mono.Time
	size    map[int]int // object count in each header; 0 for an individually signed object
	headers map[int]*pointers.Batch
	last    int
}

func (m *servedModel) move(k pointers.Key, to int) {
	from := m.under[k]
	m.under[k] = to
	if len(m.all(from)) == 0 {
		delete(m.due, from)
	}
}

func (m *servedModel) all(header int) (keys []pointers.Key) {
	for k, h := range m.under { // unordered: sorted below
		if h == header {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, pointers.Key.Compare)
	return keys
}

func anyServed(t *rapid.T) pointers.Key {
	guid := idspace.Hash([]byte{byte(rapid.IntRange(0, 9).Draw(t, "object"))})
	return pointers.Key{GUID: guid, App: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "app")}
}

func (m *servedModel) add(t *rapid.T, k pointers.Key) *pointers.Object {
	_, known := m.under[k]
	full := len(m.under) == maxServed
	o := m.Add(k)
	if (o == nil) != (!known && full) || (o == nil) == m.Has(k) {
		t.Fatalf("add %v to %d gave %v", k, len(m.under), o)
	}
	if o != nil && !known {
		m.under[k] = 0
	}
	return o
}

const maxServed = 15

// TestServedMatchesModel applies random additions, signings, removals and renewal schedules to a
// Served and its model, and compares them after each step.
func TestServedMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &servedModel{
			Served: pointers.NewServed(pointers.Limits{Served: maxServed}), under: map[pointers.Key]int{}, due: map[int]mono.Time{},
			size: map[int]int{}, headers: map[int]*pointers.Batch{},
		}
		previous, changes := fmt.Sprint(m.under, m.due), uint64(0)
		t.Repeat(map[string]func(*rapid.T){
			"add":    func(t *rapid.T) { m.add(t, anyServed(t)) },
			"alone":  m.alone,
			"batch":  m.batch,
			"remove": m.remove,
			"schedule": func(t *rapid.T) {
				if h := rapid.IntRange(1, m.last+1).Draw(t, "header"); len(m.all(h)) > 0 {
					m.due[h] = mono.Time(rapid.IntRange(1, 99).Draw(t, "at"))
					m.Schedule(m.headers[h], m.due[h])
				}
			},
			"take": m.take,
			"": func(t *rapid.T) {
				if err := m.Check(); err != nil {
					t.Fatal(err)
				}
				m.compare(t)
				now := fmt.Sprint(m.under, m.due)
				if now != previous && m.Changes() == changes {
					t.Fatalf("%s became %s, and no change was counted", previous, now)
				}
				previous, changes = now, m.Changes()
			},
		})
	})
}

func (m *servedModel) alone(t *rapid.T) {
	k := anyServed(t)
	o := m.Find(k)
	if o == nil {
		return
	}
	from := m.under[k]
	b := m.SignAlone(o)
	if from != 0 && m.size[from] == 0 {
		if b != m.headers[from] {
			t.Fatalf("%v already had its own batch, but SignAlone created another", k)
		}
		return
	}
	m.last++
	m.headers[m.last] = b
	if at, ok := m.due[from]; ok {
		m.due[m.last] = at
	}
	m.move(k, m.last)
}

func (m *servedModel) batch(t *rapid.T) {
	keys := rapid.SliceOfNDistinct(rapid.Custom(anyServed), 2, 6, func(k pointers.Key) idspace.ID { return k.GUID }).Draw(t, "objects")
	b := &pointers.Batch{App: keys[0].App, Record: &wire.BatchRecord{Counter: uint64(m.last + 1)}}
	b.Sequence = pointers.SequenceOf(b.Record)
	for _, k := range keys {
		k.App = b.App
		if o := m.add(t, k); o != nil {
			m.MoveToBatch(o, b)
			b.Record.Count++
			m.move(k, m.last+1)
		}
	}
	m.last++
	m.headers[m.last], m.size[m.last] = b, int(b.Record.Count)
}

func (m *servedModel) remove(t *rapid.T) {
	k := anyServed(t)
	m.Remove(k)
	if _, known := m.under[k]; known {
		m.move(k, -1)
		delete(m.under, k)
	}
}

func (m *servedModel) take(t *rapid.T) {
	h, limit := rapid.IntRange(1, m.last+1).Draw(t, "header"), rapid.IntRange(1, 4).Draw(t, "limit")
	if m.size[h] == 0 {
		return
	}
	before := m.all(h)
	taken := m.TakeOut(m.headers[h], limit)
	if len(taken) != min(limit, len(before)) {
		t.Fatalf("%d of %d were taken, at most %d wanted", len(taken), len(before), limit)
	}
	for _, o := range taken {
		if !slices.Contains(before, o.Key()) || o.Signed() {
			t.Fatalf("%v was taken", o.Key())
		}
		m.move(o.Key(), 0)
	}
}

// compare checks all observable state of the Served against the model.
func (m *servedModel) compare(t *rapid.T) {
	sorted := slices.SortedFunc(func(yield func(pointers.Key) bool) {
		for k := range m.under { // unordered: sorted by the caller
			if !yield(k) {
				return
			}
		}
	}, pointers.Key.Compare)
	var keys []pointers.Key
	for _, o := range m.Sorted() {
		keys = append(keys, o.Key())
		h := m.under[o.Key()]
		if m.Find(o.Key()) != o || (h > 0 && o.Batch() != m.headers[h]) || (h == 0 && (o.Signed() || o.Batch().Record != nil)) {
			t.Fatalf("%v is under %v, want header %d", o.Key(), o.Batch(), h)
		}
	}
	if !slices.Equal(keys, sorted) || m.Len() != len(sorted) || m.Remaining() != maxServed-len(sorted) {
		t.Fatalf("%v of %d are served, want %v", keys, m.Len(), sorted)
	}
	first := m.Next()
	if (first == nil) != (len(m.due) == 0) {
		t.Fatalf("next %v, want one of %v", first, m.due)
	}
	for h, at := range m.due { // unordered: any failure may be reported
		if m.headers[h].RenewAt() != at || first.RenewAt() > at {
			t.Fatalf("header %d is due at %v, want %v, and the first at %v", h, m.headers[h].RenewAt(), at, first.RenewAt())
		}
	}
	for h := range m.last {
		b, want := m.headers[h+1], m.all(h+1)
		var under []pointers.Key
		for o := range b.Objects() {
			under = append(under, o.Key())
		}
		slices.SortFunc(under, pointers.Key.Compare)
		if !slices.Equal(under, want) {
			t.Fatalf("under header %d are %v, want %v", h+1, under, want)
		}
	}
}

// TestServedKeepsKeyOrder adds and removes thousands of objects in ascending, descending and
// scattered order, so that the B-tree has several nodes.
func TestServedKeepsKeyOrder(t *testing.T) {
	numbered := func(i int) pointers.Key {
		return pointers.Key{GUID: idspace.ID{byte(i >> 8), byte(i)}, App: fmt.Sprint("app", i%3)}
	}
	rapid.Check(t, func(t *rapid.T) {
		s, want := pointers.NewServed(pointers.Limits{}), map[int]bool{}
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			first, n := rapid.IntRange(0, 3000).Draw(t, "first"), rapid.IntRange(0, 2000).Draw(t, "count")
			step := rapid.SampledFrom([]int{1, -1, 7, 1009}).Draw(t, "step")
			adding := rapid.IntRange(0, 2).Draw(t, "adding") > 0
			for i := range n {
				at := ((first+i*step)%4096 + 4096) % 4096
				if adding {
					s.Add(numbered(at))
					want[at] = true
				} else {
					s.Remove(numbered(at))
					delete(want, at)
				}
			}
		}
		if err := s.Check(); err != nil {
			t.Fatal(err)
		}
		sorted := s.Sorted()
		for i := range 4096 {
			o := s.Find(numbered(i))
			if (o != nil) != want[i] || (o != nil && (len(sorted) == 0 || sorted[0] != o)) {
				t.Fatalf("%v: %v of %d, want %v", numbered(i), o, s.Len(), want[i])
			}
			if o != nil {
				sorted = sorted[1:]
			}
		}
		if len(sorted) > 0 || s.Len() != len(want) {
			t.Fatalf("%d too many, %d in all, want %d", len(sorted), s.Len(), len(want))
		}
	})
}

func TestLimitErrorsNameTheField(t *testing.T) {
	envtest.ValidateNamesFields(t, pointers.Limits{})
}
