package pointers

import (
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/tidwall/btree"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Object is something that this node serves. There may be millions, so what the objects of one
// header have in common is in their Batch.
type Object struct {
	GUID        idspace.ID
	AnyAck      bool // a root has acknowledged it at least once
	Placed      bool // all the roots that are required have acknowledged one record of it
	FromLastRun bool // it was published before a restart: no failure takes it back
	batch       *Batch
}

// Key names the object.
func (o *Object) Key() Key { return Key{o.GUID, o.batch.App} }

// Sequence is the sequence of the last record that was signed for the object.
func (o *Object) Sequence() Sequence { return o.batch.Sequence }

// Signed reports whether a record was signed for the object since the node started.
func (o *Object) Signed() bool { return o.Sequence() != (Sequence{}) }

// Batch is the object's batch.
func (o *Object) Batch() *Batch { return o.batch }

// Batch is the objects that this node serves under one header: several, or a single one. The
// objects of an application that have no header yet are a batch, too.
type Batch struct {
	timed // in Served.renewals: when it is to be published again

	App      string
	Record   *wire.BatchRecord // nil if the batch has a single object
	Sequence Sequence          // of the last record; zero if none was signed

	objects []*Object // some may have left the batch; empty if there is no header
	count   int       // objects that have not left
}

// RenewAt is when the batch is to be published again.
func (b *Batch) RenewAt() mono.Time { return b.at }

// Objects lists the objects of the batch.
func (b *Batch) Objects() iter.Seq[*Object] {
	return func(yield func(*Object) bool) {
		for _, o := range b.objects {
			if o.batch == b && !yield(o) {
				return
			}
		}
	}
}

// Served is what this node publishes.
type Served struct {
	objects  *btree.BTreeG[ordered] // by their keys
	unsigned map[string]*Batch      // the objects without a header, by application
	renewals schedule[*Batch]
	most     int
	changes  uint64 // see Changes
	sought   Object // what Find looks for; its memory is used again
}

// ordered is an object with the beginning of its GUID, which nearly always decides the order.
// Otherwise each comparison would have to fetch an object from elsewhere in memory.
type ordered struct {
	head uint64
	*Object
}

func inOrder(o *Object) ordered { return ordered{binary.BigEndian.Uint64(o.GUID[:]), o} }

func (o ordered) before(p ordered) bool {
	if o.head != p.head {
		return o.head < p.head
	}
	return o.Key().Compare(p.Key()) < 0
}

// NewServed returns an empty list of what a node publishes.
func NewServed(limits Limits) *Served {
	return &Served{
		sought:   Object{batch: new(Batch)},
		objects:  btree.NewBTreeGOptions(ordered.before, btree.Options{NoLocks: true}),
		unsigned: make(map[string]*Batch),
		most:     limits.WithDefaults().Served,
	}
}

// at is an object to search for a key with.
func at(key Key) *Object { return &Object{GUID: key.GUID, batch: &Batch{App: key.App}} }

// Has reports whether this node serves key.
func (s *Served) Has(key Key) bool { return s.Find(key) != nil }

// Find returns the object of key, nil if it is not served.
func (s *Served) Find(key Key) *Object {
	s.sought.GUID, s.sought.batch.App = key.GUID, key.App
	o, _ := s.objects.Get(inOrder(&s.sought))
	return o.Object
}

// Len is the number of objects served.
func (s *Served) Len() int { return s.objects.Len() }

// Room is how many more objects may be served.
func (s *Served) Room() int { return s.most - s.Len() }

// From lists the objects by key, from a key on. None may be added or removed meanwhile.
func (s *Served) From(key Key) iter.Seq[*Object] {
	return func(yield func(*Object) bool) {
		s.objects.Ascend(inOrder(at(key)), func(o ordered) bool { return yield(o.Object) })
	}
}

// Sorted lists the objects by key.
func (s *Served) Sorted() []*Object {
	return slices.AppendSeq(make([]*Object, 0, s.Len()), s.From(Key{}))
}

// Add returns the object of key. If it was not served, it is new and has no header. It is nil if
// there are too many.
func (s *Served) Add(key Key) *Object {
	o := s.Find(key)
	if o == nil && s.Room() > 0 {
		o = &Object{GUID: key.GUID}
		s.move(o, s.withoutHeader(key.App))
		s.objects.Set(inOrder(o))
	}
	return o
}

// withoutHeader is the batch of an application's objects that have no header.
func (s *Served) withoutHeader(app string) *Batch {
	b := s.unsigned[app]
	if b == nil {
		b = &Batch{App: app}
		s.unsigned[app] = b
	}
	return b
}

// AddFromLastRun adds an object that was published before a restart, if there are not too many.
func (s *Served) AddFromLastRun(key Key) {
	if o := s.Add(key); o != nil {
		o.FromLastRun = true
	}
}

// Remove forgets key.
func (s *Served) Remove(key Key) {
	if o, ok := s.objects.Delete(inOrder(at(key))); ok {
		s.move(o.Object, nil)
	}
}

// PutUnder moves an object to a batch that has a header.
func (s *Served) PutUnder(o *Object, b *Batch) {
	s.move(o, b)
	if b.objects == nil {
		b.objects = make([]*Object, 0, max(int(b.Record.GetCount()), 1))
	}
	b.objects = append(b.objects, o)
}

// SignAlone moves an object to a batch of its own, and returns this. It is to be published again
// when its former batch was.
func (s *Served) SignAlone(o *Object) *Batch {
	from := o.batch
	if from.Record == nil && from != s.unsigned[from.App] {
		return from
	}
	b := &Batch{App: from.App}
	if from.pos != 0 {
		s.renewals.set(b, from.at)
	}
	s.PutUnder(o, b)
	return b
}

// TakeOut removes up to most objects from a batch, so that they can be published under another
// header.
func (s *Served) TakeOut(b *Batch, most int) (taken []*Object) {
	for len(taken) < most && len(b.objects) > 0 {
		o := b.objects[0]
		b.objects = b.objects[1:]
		if o.batch == b {
			s.move(o, s.withoutHeader(b.App))
			taken = append(taken, o)
		}
	}
	return taken
}

// move brings an object to another batch, or to none. A batch without objects is not published
// again.
func (s *Served) move(o *Object, to *Batch) {
	s.changes++
	from := o.batch
	if o.batch = to; to != nil {
		to.count++
	}
	if from == nil {
		return
	}
	if from.count--; from.count > 0 {
		return
	}
	from.objects = nil
	s.renewals.remove(from)
	if s.unsigned[from.App] == from {
		delete(s.unsigned, from.App)
	}
}

// Schedule says when a batch is to be published again.
func (s *Served) Schedule(b *Batch, at mono.Time) {
	s.renewals.set(b, at)
	s.changes++
}

// Next returns the batch that is to be published again next, nil if there is none.
func (s *Served) Next() *Batch {
	b, _ := s.renewals.first()
	return b
}

// Changes counts the changes after which Check may find something new.
func (s *Served) Changes() uint64 { return s.changes }

// Check verifies the invariants.
func (s *Served) Check() error {
	counts := make(map[*Batch]int)
	sorted := s.Sorted()
	for i, o := range sorted {
		if counts[o.batch]++; i > 0 && sorted[i-1].Key().Compare(o.Key()) >= 0 {
			return fmt.Errorf("served: %v comes after %v", o.Key(), sorted[i-1].Key())
		}
	}
	for b, count := range counts { // unordered: any finding will do
		if err := b.check(s, count); err != nil {
			return err
		}
	}
	for _, b := range s.renewals {
		if counts[b] == 0 || b == s.unsigned[b.App] {
			return fmt.Errorf("served: a batch of %d objects of %q is scheduled, not served", b.count, b.App)
		}
	}
	if s.Len() > s.most {
		return fmt.Errorf("served: %d objects, at most %d allowed", s.Len(), s.most)
	}
	return s.renewals.check()
}

// check verifies that a batch knows its objects, which are so many.
func (b *Batch) check(s *Served, count int) error {
	if b == s.unsigned[b.App] {
		if b.count != count || b.Sequence != (Sequence{}) || len(b.objects) > 0 {
			return fmt.Errorf("served: %d objects of %q have no header, %d are known", count, b.App, b.count)
		}
		return nil
	}
	listed := len(slices.Collect(b.Objects()))
	if b.count != count || listed != count || b.Record == nil && count != 1 {
		return fmt.Errorf("served: %d objects are under header %v, it knows %d and lists %d", count, b.Sequence, b.count, listed)
	}
	if b.Record != nil && b.Sequence != SequenceOf(b.Record) {
		return fmt.Errorf("served: a batch is under header %v, and its sequence is %v", SequenceOf(b.Record), b.Sequence)
	}
	return nil
}
