package guests

import (
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// ErrFull reports that a record would exceed the store's capacity or its guest's quota.
var ErrFull = errors.New("guest store is full")

// quotaDivisor limits each guest to a quarter of the store's capacity.
const quotaDivisor = 4

// bytesPerObject is the byte budget for records per object of capacity. A record for one object
// takes a few hundred bytes, plus less than a hundred per address.
const bytesPerObject = 2 << 10

// absentAfter is how long a guest may be unreachable before it counts as absent and its objects are
// withdrawn. A guest that recovers sooner needs no republishing.
const absentAfter = 2 * time.Minute

// A Store holds the records of guests. It is safe for concurrent use.
type Store struct {
	maxObjects int                 // capacity in objects
	store      datastore.Batching  // persisted records; nil disables persistence
	reached    datastore.Datastore // persisted set of the guests that this node has ever reached

	// writing serializes all modifications. mu is held only while memory is modified, so readers never
	// wait for the disk.
	writing job.Mutex
	mu      sync.Mutex
	records map[sum]*Record
	byGUID  map[idspace.ID][]*Record // one record per guest, most recently added last
	byPeer  map[peer.ID]*guest
	total   int // sum of the object counts of all guests
	bytes   int // total size of all records
	// rejected holds records whose write has failed, but may be on the disk. Expire erases them,
	// or a restart would publish them.
	rejected []*Record
}

// maxRejected bounds Store.rejected. A stalled datastore accepts only the first few writes.
const maxRejected = 64

// guest is the state of one provider.
type guest struct {
	objects     int       // number of distinct objects
	bytes       int       // total size of the guest's records
	latest      *Record   // most recently signed record, which has the current addresses
	reached     bool      // this node has reached the guest, possibly before a restart
	unreachable bool      // the guest was reached once, but the last check failed
	since       time.Time // when unreachable last changed
	absent      bool      // unreachable for absentAfter, and reported by Expire
}

type sum [sha256.Size]byte

// openStore returns a Store for up to maxObjects objects, with the records persisted below prefix.
// If store is nil, nothing is persisted.
func openStore(ctx context.Context, store datastore.Batching, prefix string, maxObjects int) (_ *Store, err error) {
	s := &Store{maxObjects: maxObjects, writing: job.NewMutex(), records: make(map[sum]*Record), byGUID: make(map[idspace.ID][]*Record), byPeer: make(map[peer.ID]*guest)}
	if store == nil {
		return s, nil
	}
	s.store, s.reached = namespace.Wrap(store, datastore.NewKey(prefix)), namespace.Wrap(store, datastore.NewKey(prefix+"-reached"))
	for e, err := range datastore.QueryIter(ctx, s.store, query.Query{}) {
		if err != nil {
			return nil, err
		}
		signed := new(wire.GuestWord)
		r, err := Record{}, proto.Unmarshal(e.Value, signed)
		if err == nil {
			r, err = Open(signed, time.Now())
		}
		if err != nil && r.Made.After(time.Now()) {
			// The record was valid when stored, so the clock is behind, as after a boot without an RTC
			// battery.
			r, err = Open(signed, r.Made)
		}
		if err != nil || !s.fitsObjects(&r) { // Typically the record has expired.
			if err := s.store.Delete(ctx, datastore.NewKey(e.Key)); err != nil {
				return nil, err
			}
			continue
		}
		if err := s.erase(ctx, s.insert(&r)); err != nil {
			return nil, err
		}
	}
	for p, g := range s.byPeer { // unordered: the guests are independent
		if g.reached, err = s.reached.Has(ctx, datastore.NewKey(p.String())); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (r *Record) sum() sum { return sha256.Sum256(r.Signed.Payload) }

func storeKey(of sum) datastore.Key {
	return datastore.NewKey(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(of[:]))
}

// Add stores a record, and drops the records that it supersedes. The record must come from Open.
func (s *Store) Add(ctx context.Context, r Record) error {
	if err := s.writing.LockContext(ctx); err != nil {
		return err
	}
	defer s.writing.Unlock()
	if s.records[r.sum()] != nil {
		return nil
	}
	if !s.fitsObjects(&r) || !s.fitsBytes(&r) {
		return ErrFull
	}
	if s.store != nil {
		raw, err := proto.Marshal(r.Signed)
		if err == nil {
			err = errors.Join(s.store.Put(ctx, storeKey(r.sum()), raw), s.store.Sync(ctx, storeKey(r.sum())))
		}
		if err != nil {
			cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), overlay.StoreGrace)
			defer cancel()
			if s.erase(cleanup, []*Record{&r}) != nil && len(s.rejected) < maxRejected {
				s.rejected = append(s.rejected, &r)
			}
			return err
		}
	}
	s.mu.Lock()
	replaced := s.insert(&r)
	if by := s.byPeer[r.Peer.ID]; by.latest == &r {
		by.unreachable, by.absent = false, false // A new record shows that the guest is alive.
	}
	s.mu.Unlock()
	return s.erase(ctx, replaced)
}

// erase deletes records from the datastore.
func (s *Store) erase(ctx context.Context, records []*Record) (err error) {
	if s.store == nil {
		return nil
	}
	for _, r := range records {
		err = errors.Join(err, s.store.Delete(ctx, storeKey(r.sum())))
	}
	return err
}

// fitsObjects reports whether the new objects in r fit in the capacity and in the guest's quota.
func (s *Store) fitsObjects(r *Record) bool {
	has, more := 0, s.newObjects(r)
	if g := s.byPeer[r.Peer.ID]; g != nil {
		has = g.objects
	}
	return more == 0 || (s.total+more <= s.maxObjects && has+more <= max(s.maxObjects/quotaDivisor, 1))
}

// newObjects counts the objects in r that its guest does not provide yet.
func (s *Store) newObjects(r *Record) (n int) {
	for _, g := range r.GUIDs {
		if s.recordOf(r.Peer.ID, g) == nil {
			n++
		}
	}
	return n
}

// fitsBytes reports whether r fits in the byte budget and in the guest's quota. The budget is
// doubled for a pure renewal, because the superseded records are deleted afterwards. openStore does
// not apply this limit to persisted records.
func (s *Store) fitsBytes(r *Record) bool {
	objects := min(s.maxObjects, math.MaxInt/2/bytesPerObject)
	budget, has := max(objects*bytesPerObject, quotaDivisor*MaxRecordSize), 0
	if s.newObjects(r) == 0 {
		budget *= 2
	}
	if g := s.byPeer[r.Peer.ID]; g != nil {
		has = g.bytes
	}
	return s.bytes+r.size() <= budget && has+r.size() <= budget/quotaDivisor
}

func (r *Record) size() int { return len(r.Signed.Payload) }

// countBytes adds (sign 1) or subtracts (sign -1) the size of r in the byte counters.
func (s *Store) countBytes(r *Record, sign int) {
	s.bytes += sign * r.size()
	s.byPeer[r.Peer.ID].bytes += sign * r.size()
}

// recordOf returns the record through which p provides an object, or nil.
func (s *Store) recordOf(p peer.ID, guid idspace.ID) *Record {
	for _, r := range s.byGUID[guid] {
		if r.Peer.ID == p {
			return r
		}
	}
	return nil
}

// insert adds r to the in-memory indexes. It removes and returns the records that have become
// redundant, which include r itself if other records already cover it.
func (s *Store) insert(r *Record) (replaced []*Record) {
	s.records[r.sum()] = r
	if s.byPeer[r.Peer.ID] == nil {
		s.byPeer[r.Peer.ID] = new(guest)
	}
	by := s.byPeer[r.Peer.ID]
	s.countBytes(r, 1)
	candidates := map[*Record]bool{r: true}
	if by.latest != nil {
		candidates[by.latest] = true
	}
	by.learn(r)
	for _, g := range r.GUIDs {
		// Among a guest's records for g, the one that expires last wins, regardless of insertion order.
		former := s.recordOf(r.Peer.ID, g)
		if former != nil && former.Until.After(r.Until) {
			continue
		}
		if former != nil {
			s.drop(former, g)
			candidates[former] = true
		}
		s.byGUID[g] = append(s.byGUID[g], r)
		by.objects++
		s.total++
	}
	for o := range candidates { // unordered: the records are independent
		if !s.used(o) {
			delete(s.records, o.sum())
			s.countBytes(o, -1)
			replaced = append(replaced, o)
		}
	}
	return replaced
}

// used reports whether r is its guest's latest record, or the winning record for any object.
func (s *Store) used(r *Record) bool {
	return s.byPeer[r.Peer.ID].latest == r ||
		slices.ContainsFunc(r.GUIDs, func(g idspace.ID) bool { return s.recordOf(r.Peer.ID, g) == r })
}

// drop removes r from the index of the object guid.
func (s *Store) drop(r *Record, guid idspace.ID) {
	s.byGUID[guid] = slices.DeleteFunc(s.byGUID[guid], func(o *Record) bool { return o == r })
	if len(s.byGUID[guid]) == 0 {
		delete(s.byGUID, guid)
	}
	s.byPeer[r.Peer.ID].objects--
	s.total--
}

// learn makes r the guest's latest record, unless a newer one is known.
func (g *guest) learn(r *Record) {
	if g.latest == nil || r.Made.After(g.latest.Made) {
		g.latest = r
	}
}

// Of returns the most recently added records for an object, as many as fit in a reply. If a guest
// has since signed different addresses, its latest record is included too. Unreachable guests are
// omitted.
func (s *Store) Of(guid idspace.ID, now time.Time) (records []*wire.GuestWord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range slices.Backward(s.byGUID[guid]) {
		by := s.byPeer[r.Peer.ID]
		if !r.Until.After(now) || by.unreachable {
			continue
		}
		with := append(slices.Clone(records), r.Signed)
		if latest := by.latest; latest != r && latest.Until.After(now) && !slices.EqualFunc(latest.Peer.Addrs, r.Peer.Addrs, multiaddr.Multiaddr.Equal) {
			with = append(with, latest.Signed)
		}
		if len(with) <= wire.MaxGuests && proto.Size(&wire.GuestReply{Words: with}) <= wire.MaxPayload {
			records = with
		}
	}
	return records
}

// OfPeer returns the latest record of p, or nil if p is unknown or unreachable.
func (s *Store) OfPeer(p peer.ID) *Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.byPeer[p]; g != nil && !g.unreachable {
		return g.latest
	}
	return nil
}

// Reached reports whether this node has ever reached p, and whether p has become unreachable since.
func (s *Store) Reached(p peer.ID) (reached, unreachable bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.byPeer[p]
	return g != nil && g.reached, g != nil && g.unreachable
}

// Has reports whether any guest that is not absent provides an object.
func (s *Store) Has(guid idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.has(guid)
}

func (s *Store) has(guid idspace.ID) bool {
	return slices.ContainsFunc(s.byGUID[guid], func(r *Record) bool { return !s.byPeer[r.Peer.ID].absent })
}

// Latest returns the latest record of each guest, which has its current addresses.
func (s *Store) Latest() (all []*Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range slices.Sorted(maps.Keys(s.byPeer)) {
		all = append(all, s.byPeer[p].latest)
	}
	return all
}

// SetReachable records the result of dialing a guest at the addresses in latest, and reports
// whether its state changed. Only a guest that was reached before can become unreachable: a guest
// that this node has never reached may still be reachable for others.
func (s *Store) SetReachable(ctx context.Context, latest *Record, reachable bool) (changed bool, err error) {
	if err := s.writing.LockContext(ctx); err != nil {
		return false, err
	}
	defer s.writing.Unlock()
	p := latest.Peer.ID
	g := s.byPeer[p]
	if g == nil || (g.latest != latest && !reachable) {
		// The guest has expired, or the failed dial used outdated addresses.
		return false, nil
	}
	if reachable && !g.reached && s.reached != nil {
		err = s.reached.Put(ctx, datastore.NewKey(p.String()), nil)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g.reached = g.reached || reachable
	unreachable := g.reached && !reachable
	changed = unreachable != g.unreachable
	if changed {
		g.unreachable, g.since, g.absent = unreachable, time.Now(), false
	}
	return changed, err
}

// GUIDs returns the sorted objects of all guests that are not absent.
func (s *Store) GUIDs() []idspace.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.SortedFunc(maps.Keys(s.byGUID), idspace.Compare)
	return slices.DeleteFunc(all, func(g idspace.ID) bool { return !s.has(g) })
}

// Peers returns the sorted peer IDs of all guests that are not absent.
func (s *Store) Peers() []peer.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Sorted(maps.Keys(s.byPeer))
	return slices.DeleteFunc(all, func(p peer.ID) bool { return s.byPeer[p].absent })
}

// Expire removes expired records, and marks guests that have been unreachable for absentAfter as
// absent. It returns the objects that thereby lost their last provider, and the guests that became
// absent or have no record left.
func (s *Store) Expire(ctx context.Context, now time.Time) (unused []idspace.ID, left []peer.ID, err error) {
	if err := s.writing.LockContext(ctx); err != nil {
		return nil, nil, err
	}
	defer s.writing.Unlock()
	s.rejected = slices.DeleteFunc(s.rejected, func(r *Record) bool {
		return s.records[r.sum()] != nil || s.erase(ctx, []*Record{r}) == nil
	})
	unused, left, expired := s.expire(now)
	for _, p := range left {
		if s.reached != nil && s.byPeer[p] == nil {
			err = errors.Join(err, s.reached.Delete(ctx, datastore.NewKey(p.String())))
		}
	}
	return unused, left, errors.Join(err, s.erase(ctx, expired))
}

// expire is the in-memory part of Expire. It also returns the expired records.
func (s *Store) expire(now time.Time) (unused []idspace.ID, left []peer.ID, expired []*Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	leaves := make(map[peer.ID]bool)
	for p, g := range s.byPeer { // unordered: the guests are independent
		if !g.latest.Until.After(now) {
			g.latest = nil
		}
		if g.unreachable && !g.absent && now.Sub(g.since) >= absentAfter {
			g.absent, leaves[p] = true, true
		}
	}
	for of, r := range s.records { // unordered: unused is sorted below
		alive := r.Until.After(now)
		if !alive || leaves[r.Peer.ID] {
			unused = append(unused, r.GUIDs...)
		}
		if alive {
			s.byPeer[r.Peer.ID].learn(r)
			continue
		}
		delete(s.records, of)
		s.countBytes(r, -1)
		expired = append(expired, r)
		for _, g := range r.GUIDs {
			if s.recordOf(r.Peer.ID, g) == r {
				s.drop(r, g)
			}
		}
	}
	unused = slices.DeleteFunc(unused, s.has)
	slices.SortFunc(unused, idspace.Compare)
	for p, g := range s.byPeer { // unordered: left is sorted below
		if g.latest == nil { // All of the guest's records have expired.
			delete(s.byPeer, p)
			leaves[p] = true
		}
	}
	left = slices.Sorted(maps.Keys(leaves))
	return slices.Compact(unused), left, expired
}
