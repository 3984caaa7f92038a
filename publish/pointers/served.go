package pointers

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/tidwall/btree"

	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Object is an object that this node serves. There may be millions, so the data that is common to
// the objects under one header is stored in their Batch.
type Object struct {
	GUID        idspace.ID
	AnyAck      bool // at least one root has acknowledged the object
	Placed      bool // enough roots have acknowledged it for a publish to succeed
	FromLastRun bool // published before a restart, so it is kept even if publishing fails
	batch       *Batch
}

// Key returns the object's GUID and application.
func (o *Object) Key() Key { return Key{o.GUID, o.batch.App} }

// Sequence returns the sequence of the last record that was signed for the object.
func (o *Object) Sequence() Sequence { return o.batch.Sequence }

// Signed reports whether a record has been signed for the object since the node started.
func (o *Object) Signed() bool { return o.Sequence() != (Sequence{}) }

// Batch returns the batch to which the object belongs.
func (o *Object) Batch() *Batch { return o.batch }

// Batch is a set of one or more objects that this node serves under one header. Each application
// also has a Batch without a header, for its objects that are not signed yet.
type Batch struct {
	timed // entry in Served.renewals, due when the batch must be republished

	App       string
	Record    *wire.BatchRecord // nil for an individually signed object
	Sequence  Sequence          // of the last signed record; zero if there is none
	Outranked bool              // see SegmentState

	objects []*Object // may include objects that have moved to another batch
	count   int       // number of objects that are still in the batch
}

// RenewAt returns the time at which the batch must be republished.
func (b *Batch) RenewAt() mono.Time { return b.at }

// Objects iterates over the objects that are still in the batch.
func (b *Batch) Objects() iter.Seq[*Object] {
	return func(yield func(*Object) bool) {
		for _, o := range b.objects {
			if o.batch == b && !yield(o) {
				return
			}
		}
	}
}

// Served is the set of objects that this node publishes. It consists of a tree, with an Object for
// each one that is published by pointers, and of the own runs (run_own.go).
type Served struct {
	objects   tree              // ordered by key
	unsigned  map[string]*Batch // objects without a header, by application
	renewals  schedule[*Batch]
	runs      *RunTable
	segments  *catalog.Set[SegmentState]
	exceeded  bool // the runs from before a restart exceeded the limit
	limit     int
	changes   uint64 // see Changes
	searchBuf Object // search key of Find, reused to avoid allocations
}

// tree is a *btree.BTreeG[treeItem]. It hides that type's 77 methods, which every package that
// uses a Served would compile again (CONTRIBUTING.md#build-time).
type tree interface {
	Get(treeItem) (treeItem, bool)
	Set(treeItem) (treeItem, bool)
	Delete(treeItem) (treeItem, bool)
	Ascend(from treeItem, yield func(treeItem) bool)
	Len() int
}

// treeItem is a B-tree item: an object with the first 8 bytes of its GUID inline. These bytes
// decide nearly all comparisons, which avoids a cache miss on the object.
type treeItem struct {
	head uint64
	*Object
}

func newTreeItem(o *Object) treeItem { return treeItem{binary.BigEndian.Uint64(o.GUID[:]), o} }

func (o treeItem) before(p treeItem) bool {
	if o.head != p.head {
		return o.head < p.head
	}
	return o.Key().Compare(p.Key()) < 0
}

// NewServed returns an empty set that holds up to limits.Served objects.
func NewServed(limits Limits) *Served {
	return &Served{
		searchBuf: Object{batch: new(Batch)},
		objects:   btree.NewBTreeGOptions(treeItem.before, btree.Options{NoLocks: true}),
		unsigned:  make(map[string]*Batch),
		segments:  new(catalog.Set[SegmentState]),
		limit:     limits.WithDefaults().Served,
	}
}

// searchKey returns a dummy object for searching the B-tree for key.
func searchKey(key Key) *Object { return &Object{GUID: key.GUID, batch: &Batch{App: key.App}} }

// Has reports whether this node serves key.
func (s *Served) Has(key Key) bool {
	if s.Find(key) != nil {
		return true
	}
	has, _ := s.InRun(key)
	return has
}

// IsPlaced reports whether key is served, and its roots have stored it.
func (s *Served) IsPlaced(key Key) bool {
	if o := s.Find(key); o != nil && o.Placed {
		return true
	}
	_, placed := s.InRun(key)
	return placed
}

// Find returns the object for key, or nil if it is not in the tree.
func (s *Served) Find(key Key) *Object {
	s.searchBuf.GUID, s.searchBuf.batch.App = key.GUID, key.App
	o, _ := s.objects.Get(newTreeItem(&s.searchBuf))
	return o.Object
}

// Len returns the number of served objects. One that is moving counts twice.
func (s *Served) Len() int { return s.objects.Len() + s.segments.Len() }

// Remaining returns how many more objects can be added.
func (s *Served) Remaining() int { return max(s.limit-s.Len(), 0) }

// From iterates over the objects of the tree in key order, starting at key. The set must not be
// modified during the iteration.
func (s *Served) From(key Key) iter.Seq[*Object] {
	return func(yield func(*Object) bool) {
		s.objects.Ascend(newTreeItem(searchKey(key)), func(o treeItem) bool { return yield(o.Object) })
	}
}

// Keys returns up to limit served objects in key order, starting at from. It may omit objects
// whose applications are not wanted, and does so if that saves a scan of the runs.
func (s *Served) Keys(from Key, limit int, wanted func(app string) bool) (keys []Key) {
	scan := false
	for seg := range s.segments.Segments() {
		scan = scan || wanted(seg.App)
	}
	for guid, app := range s.segments.From(from.GUID, from.App) {
		if len(keys) == limit || !scan {
			break
		}
		if key := (Key{guid, app}); len(keys) == 0 || keys[len(keys)-1] != key {
			keys = append(keys, key)
		}
	}
	inRuns := len(keys)
	for o := range s.From(from) {
		if len(keys) == inRuns+limit || (inRuns == limit && o.Key().Compare(keys[limit-1]) > 0) {
			break
		}
		keys = append(keys, o.Key())
	}
	if 0 < inRuns && inRuns < len(keys) {
		slices.SortFunc(keys, Key.Compare)
		keys = slices.Compact(keys)
	}
	return keys[:min(len(keys), limit)]
}

// Sorted returns the objects of the tree in key order.
func (s *Served) Sorted() []*Object {
	return slices.AppendSeq(make([]*Object, 0, s.objects.Len()), s.From(Key{}))
}

// Add returns the object for key, adding it without a header if it is new. It returns nil if the
// object is new and the set is full.
func (s *Served) Add(key Key) *Object {
	o := s.Find(key)
	if o != nil {
		return o
	}
	if has, _ := s.InRun(key); has || s.Remaining() > 0 {
		o = &Object{GUID: key.GUID}
		s.move(o, s.withoutHeader(key.App))
		s.objects.Set(newTreeItem(o))
	}
	return o
}

// withoutHeader returns the batch of app's unsigned objects, creating it if necessary.
func (s *Served) withoutHeader(app string) *Batch {
	b := s.unsigned[app]
	if b == nil {
		b = &Batch{App: app}
		s.unsigned[app] = b
	}
	return b
}

// AddFromLastRun adds an object that was published before a restart, unless the set is full.
func (s *Served) AddFromLastRun(key Key) {
	if o := s.Add(key); o != nil {
		o.FromLastRun = true
	}
}

// Remove stops serving key.
func (s *Served) Remove(key Key) {
	s.removeFromTree(key)
	s.removeFromRuns(key, Sequence{math.MaxUint64, math.MaxUint64})
}

func (s *Served) removeFromTree(key Key) {
	if o, ok := s.objects.Delete(newTreeItem(searchKey(key))); ok {
		s.move(o.Object, nil)
	}
}

// MoveToBatch moves o into the batch b, which must not be the batch of unsigned objects.
func (s *Served) MoveToBatch(o *Object, b *Batch) {
	s.move(o, b)
	if b.objects == nil {
		b.objects = make([]*Object, 0, max(int(b.Record.GetCount()), 1))
	}
	b.objects = append(b.objects, o)
}

// SignAlone prepares o for being signed individually: it moves o into a batch of its own, unless o
// is already in one, and returns that batch. A new batch inherits the renewal time of the old one.
func (s *Served) SignAlone(o *Object) *Batch {
	from := o.batch
	if from.Record == nil && from != s.unsigned[from.App] {
		return from
	}
	b := &Batch{App: from.App}
	if from.pos != 0 {
		s.renewals.set(b, from.at)
	}
	s.MoveToBatch(o, b)
	return b
}

// TakeOut removes up to limit objects from b and returns them. They count as unsigned again, so
// that they can be published under a new header.
func (s *Served) TakeOut(b *Batch, limit int) (taken []*Object) {
	for len(taken) < limit && len(b.objects) > 0 {
		o := b.objects[0]
		b.objects = b.objects[1:]
		if o.batch == b {
			s.move(o, s.withoutHeader(b.App))
			taken = append(taken, o)
		}
	}
	return taken
}

// move moves o to another batch, or to none if to is nil. A batch that becomes empty is removed
// from the renewal schedule.
func (s *Served) move(o *Object, to *Batch) {
	s.changes++
	from := o.batch
	o.batch = to
	if to != nil {
		to.count++
	}
	if from == nil {
		return
	}
	from.count--
	if from.count > 0 {
		return
	}
	from.objects = nil
	s.renewals.remove(from)
	if s.unsigned[from.App] == from {
		delete(s.unsigned, from.App)
	}
}

// Schedule sets the time at which b must be republished.
func (s *Served) Schedule(b *Batch, at mono.Time) {
	s.renewals.set(b, at)
	s.changes++
}

// Next returns the batch with the earliest renewal time, or nil if none is scheduled.
func (s *Served) Next() *Batch {
	b, _ := s.renewals.first()
	return b
}

// Changes returns a counter that increases whenever the set is modified. Callers can skip Check
// while the counter is unchanged.
func (s *Served) Changes() uint64 { return s.changes }

// Check verifies the key order, the batch memberships and the renewal schedule.
func (s *Served) Check() error {
	counts := make(map[*Batch]int)
	sorted := s.Sorted()
	for i, o := range sorted {
		counts[o.batch]++
		if i > 0 && sorted[i-1].Key().Compare(o.Key()) >= 0 {
			return fmt.Errorf("served: %v is out of order after %v", o.Key(), sorted[i-1].Key())
		}
	}
	for b, count := range counts { // unordered: any error may be returned
		if err := b.check(s, count); err != nil {
			return err
		}
	}
	for _, b := range s.renewals {
		if counts[b] == 0 || b == s.unsigned[b.App] {
			return fmt.Errorf("served: a batch of %d objects of %q is scheduled although it is empty or unsigned", b.count, b.App)
		}
	}
	if s.objects.Len() > s.limit && !s.exceeded {
		return fmt.Errorf("served: %d objects, at most %d allowed", s.Len(), s.limit)
	}
	return s.renewals.check()
}

// check verifies the bookkeeping of b, given that count served objects refer to it.
func (b *Batch) check(s *Served, count int) error {
	if b == s.unsigned[b.App] {
		if b.count != count || b.Sequence != (Sequence{}) || len(b.objects) > 0 {
			return fmt.Errorf("served: %d objects of %q have no header, but the counter says %d", count, b.App, b.count)
		}
		return nil
	}
	listed := len(slices.Collect(b.Objects()))
	miscounted := b.count != count || listed != count
	if miscounted || (b.Record == nil && count != 1) {
		return fmt.Errorf("served: %d objects are under header %v, but it counts %d and lists %d", count, b.Sequence, b.count, listed)
	}
	if b.Record != nil && b.Sequence != SequenceOf(b.Record) {
		return fmt.Errorf("served: a batch has header sequence %v but batch sequence %v", SequenceOf(b.Record), b.Sequence)
	}
	return nil
}
