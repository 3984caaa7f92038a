package guests

import (
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"google.golang.org/protobuf/proto"
)

// ErrFull says that there is no room for a word, or that its peer has used up its share.
var ErrFull = errors.New("no room for more objects of guests")

// share is the divisor for one peer's share: a peer may use a quarter of the room.
const share = 4

// bytesEach is how many bytes of words there may be for each object that the store may have. A word
// about one object takes a few hundred bytes, and less than a hundred more for each address.
const bytesEach = 2 << 10

// absentAfter is how long a guest may be gone before what it has is withdrawn. If it is back
// sooner, nothing has to be published again.
const absentAfter = 2 * time.Minute

// Store holds words. Its methods may be called from several goroutines.
type Store struct {
	most    int                 // how many objects there may be
	store   datastore.Batching  // the words on disk; nil: nothing is written to disk
	reached datastore.Datastore // the peer IDs of guests that this node has reached

	// writing is held by whoever changes the store, mu only while it changes what is in memory: who
	// looks for a guest does not wait for the disk.
	writing sync.Mutex
	mu      sync.Mutex
	words   map[sum]*Word
	byGUID  map[idspace.ID][]*Word // one word of each peer; the latest word last
	byPeer  map[peer.ID]*guest
	total   int // objects of all guests together
	bytes   int // of all words
}

// guest is what the store knows about one peer.
type guest struct {
	objects int       // an object in several words counts once
	bytes   int       // of its words
	latest  *Word     // the word that was signed last: it has the current addresses
	reached bool      // this node has reached it, now or before a restart
	gone    bool      // this node has reached it before, but it does not answer any more
	since   time.Time // when it was found gone
	absent  bool      // it has been gone for so long that Expire has listed its objects
}

type sum [sha256.Size]byte

// OpenStore returns a store with the words that were written below prefix before a restart. store
// may be nil. most is how many objects there may be.
func OpenStore(ctx context.Context, store datastore.Batching, prefix string, most int) (*Store, error) {
	s := &Store{most: most, words: make(map[sum]*Word), byGUID: make(map[idspace.ID][]*Word), byPeer: make(map[peer.ID]*guest)}
	if store == nil {
		return s, nil
	}
	s.store, s.reached = namespace.Wrap(store, datastore.NewKey(prefix)), namespace.Wrap(store, datastore.NewKey(prefix+"-reached"))
	found, err := s.store.Query(ctx, query.Query{})
	if err != nil {
		return nil, err
	}
	defer found.Close()
	for r := range found.Next() {
		if r.Error != nil {
			return nil, r.Error
		}
		signed := new(wire.GuestWord)
		w, err := Word{}, proto.Unmarshal(r.Value, signed)
		if err == nil {
			w, err = Open(signed, time.Now())
		}
		if err != nil && w.Made.After(time.Now()) { // it counted when it came: the clock is behind now, as after a start without a battery
			w, err = Open(signed, w.Made)
		}
		if err != nil || !s.room(&w) { // it may have expired
			if err := s.store.Delete(ctx, datastore.NewKey(r.Key)); err != nil {
				return nil, err
			}
			continue
		}
		if err := s.erase(ctx, s.keep(&w)); err != nil {
			return nil, err
		}
	}
	for p, g := range s.byPeer { // unordered: each for itself
		if g.reached, err = s.reached.Has(ctx, datastore.NewKey(p.String())); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (w *Word) sum() sum { return sha256.Sum256(w.Signed.Payload) }

func at(of sum) datastore.Key {
	return datastore.NewKey(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(of[:]))
}

// Add stores a word, in place of those that it renews. The word must come from Open.
func (s *Store) Add(ctx context.Context, w Word) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.words[w.sum()] != nil {
		return nil
	}
	if !s.room(&w) || !s.fits(&w) {
		return ErrFull
	}
	if s.store != nil {
		raw, err := proto.Marshal(w.Signed)
		if err == nil {
			err = s.store.Put(ctx, at(w.sum()), raw)
		}
		if err != nil {
			return err
		}
	}
	s.mu.Lock()
	replaced := s.keep(&w)
	if by := s.byPeer[w.Peer.ID]; by.latest == &w {
		by.gone, by.absent = false, false // its new word shows that it is alive
	}
	s.mu.Unlock()
	return s.erase(ctx, replaced)
}

// erase deletes words from the disk.
func (s *Store) erase(ctx context.Context, words []*Word) (err error) {
	if s.store == nil {
		return nil
	}
	for _, w := range words {
		err = errors.Join(err, s.store.Delete(ctx, at(w.sum())))
	}
	return err
}

// room reports whether there is room for those objects of w that its peer has not named before.
func (s *Store) room(w *Word) bool {
	has, more := 0, s.fresh(w)
	if g := s.byPeer[w.Peer.ID]; g != nil {
		has = g.objects
	}
	return more == 0 || s.total+more <= s.most && has+more <= max(s.most/share, 1)
}

// fresh counts the objects of w that its peer has not named before.
func (s *Store) fresh(w *Word) (n int) {
	for _, g := range w.GUIDs {
		if s.wordOf(w.Peer.ID, g) == nil {
			n++
		}
	}
	return n
}

// fits reports whether there is room for the bytes of w. There is twice as much for words that only
// renew others: these are deleted afterwards. What is on the disk already stays.
func (s *Store) fits(w *Word) bool {
	most, has := max(s.most*bytesEach, share*MaxWord), 0
	if s.fresh(w) == 0 {
		most *= 2
	}
	if g := s.byPeer[w.Peer.ID]; g != nil {
		has = g.bytes
	}
	return s.bytes+w.size() <= most && has+w.size() <= most/share
}

func (w *Word) size() int { return len(w.Signed.Payload) }

// count adds the bytes of a word so many times: 1 or -1.
func (s *Store) count(w *Word, times int) {
	s.bytes += times * w.size()
	s.byPeer[w.Peer.ID].bytes += times * w.size()
}

// wordOf returns the word by which a peer has an object, nil if it has not.
func (s *Store) wordOf(p peer.ID, guid idspace.ID) *Word {
	for _, w := range s.byGUID[guid] {
		if w.Peer.ID == p {
			return w
		}
	}
	return nil
}

// keep stores w in memory. It removes the words that are of no use any more, and returns them. w
// itself is one of them if later words say the same.
func (s *Store) keep(w *Word) (replaced []*Word) {
	s.words[w.sum()] = w
	if s.byPeer[w.Peer.ID] == nil {
		s.byPeer[w.Peer.ID] = new(guest)
	}
	by := s.byPeer[w.Peer.ID]
	s.count(w, 1)
	doubtful := map[*Word]bool{w: true}
	if by.latest != nil {
		doubtful[by.latest] = true
	}
	by.learn(w)
	for _, g := range w.GUIDs {
		// If a peer has signed several words about g, the one that expires last counts. The order in
		// which they are read does not matter.
		former := s.wordOf(w.Peer.ID, g)
		if former != nil && former.Until.After(w.Until) {
			continue
		}
		if former != nil {
			s.drop(former, g)
			doubtful[former] = true
		}
		s.byGUID[g] = append(s.byGUID[g], w)
		by.objects++
		s.total++
	}
	for o := range doubtful { // unordered: each for itself
		if !s.used(o) {
			delete(s.words, o.sum())
			s.count(o, -1)
			replaced = append(replaced, o)
		}
	}
	return replaced
}

// used reports whether a peer has an object by w, or its current addresses.
func (s *Store) used(w *Word) bool {
	return s.byPeer[w.Peer.ID].latest == w ||
		slices.ContainsFunc(w.GUIDs, func(g idspace.ID) bool { return s.wordOf(w.Peer.ID, g) == w })
}

// drop removes the object guid, which its peer has by w.
func (s *Store) drop(w *Word, guid idspace.ID) {
	s.byGUID[guid] = slices.DeleteFunc(s.byGUID[guid], func(o *Word) bool { return o == w })
	if len(s.byGUID[guid]) == 0 {
		delete(s.byGUID, guid)
	}
	s.byPeer[w.Peer.ID].objects--
	s.total--
}

// learn takes the addresses of w, unless a later word is known.
func (g *guest) learn(w *Word) {
	if g.latest == nil || w.Made.After(g.latest.Made) {
		g.latest = w
	}
}

// Of returns the latest words about an object, as many as fit into an answer. If a guest has
// signed other addresses since, that word is included. Guests that are gone are left out.
func (s *Store) Of(guid idspace.ID, now time.Time) (words []*wire.GuestWord) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range slices.Backward(s.byGUID[guid]) {
		by := s.byPeer[w.Peer.ID]
		if !w.Until.After(now) || by.gone {
			continue
		}
		with := append(slices.Clone(words), w.Signed)
		if latest := by.latest; latest != w && latest.Until.After(now) && !slices.EqualFunc(latest.Peer.Addrs, w.Peer.Addrs, multiaddr.Multiaddr.Equal) {
			with = append(with, latest.Signed)
		}
		if len(with) <= wire.MaxGuests && proto.Size(&wire.GuestReply{Words: with}) <= wire.MaxPayload {
			words = with
		}
	}
	return words
}

// OfPeer returns the word that a peer has signed last. It is nil if there is none, or if the peer
// is gone.
func (s *Store) OfPeer(p peer.ID) *Word {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.byPeer[p]; g != nil && !g.gone {
		return g.latest
	}
	return nil
}

// Reached reports whether this node has ever reached a guest, and whether the guest is gone since.
func (s *Store) Reached(p peer.ID) (reached, gone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.byPeer[p]
	return g != nil && g.reached, g != nil && g.gone
}

// Has reports whether a guest has an object. Absent guests do not count.
func (s *Store) Has(guid idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.has(guid)
}

func (s *Store) has(guid idspace.ID) bool {
	return slices.ContainsFunc(s.byGUID[guid], func(w *Word) bool { return !s.byPeer[w.Peer.ID].absent })
}

// Latest returns the word that each guest has signed last. It has the guest's current addresses.
func (s *Store) Latest() (all []*Word) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range slices.Sorted(maps.Keys(s.byPeer)) {
		all = append(all, s.byPeer[p].latest)
	}
	return all
}

// Answers records whether this node could reach a guest at the addresses of its latest word. news
// says whether that has changed. A guest that could be reached before, and now cannot, is gone.
// Other nodes may reach a guest that this node has never reached, so the words of such a guest
// still count.
func (s *Store) Answers(ctx context.Context, latest *Word, answers bool) (news bool, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	p := latest.Peer.ID
	g := s.byPeer[p]
	if g == nil || g.latest != latest && !answers { // it has signed a newer word since
		return false, nil
	}
	if answers && !g.reached && s.reached != nil {
		err = s.reached.Put(ctx, datastore.NewKey(p.String()), nil)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g.reached = g.reached || answers
	gone := g.reached && !answers
	if news = gone != g.gone; news {
		g.gone, g.since, g.absent = gone, time.Now(), false
	}
	return news, err
}

// GUIDs lists the objects that guests have, in order. Absent guests do not count.
func (s *Store) GUIDs() []idspace.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.SortedFunc(maps.Keys(s.byGUID), idspace.Compare)
	return slices.DeleteFunc(all, func(g idspace.ID) bool { return !s.has(g) })
}

// Peers lists the peer IDs of all guests that are not absent, in order.
func (s *Store) Peers() []peer.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Sorted(maps.Keys(s.byPeer))
	return slices.DeleteFunc(all, func(p peer.ID) bool { return s.byPeer[p].absent })
}

// Expire removes the words that have expired, and finds the guests that have been gone for so long
// that they count as absent. unused lists the objects that nobody has any more because of that, and
// left the guests that are absent or have no word any more.
func (s *Store) Expire(ctx context.Context, now time.Time) (unused []idspace.ID, left []peer.ID, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	unused, left, expired := s.expire(now)
	for _, p := range left {
		if s.reached != nil && s.byPeer[p] == nil {
			err = errors.Join(err, s.reached.Delete(ctx, datastore.NewKey(p.String())))
		}
	}
	return unused, left, errors.Join(err, s.erase(ctx, expired))
}

// expire does that in memory. It also lists the words that have expired.
func (s *Store) expire(now time.Time) (unused []idspace.ID, left []peer.ID, expired []*Word) {
	s.mu.Lock()
	defer s.mu.Unlock()
	leaves := make(map[peer.ID]bool)
	for p, g := range s.byPeer { // unordered: each for itself
		if !g.latest.Until.After(now) {
			g.latest = nil
		}
		if g.gone && !g.absent && now.Sub(g.since) >= absentAfter {
			g.absent, leaves[p] = true, true
		}
	}
	for of, w := range s.words { // unordered: unused is sorted
		alive := w.Until.After(now)
		if !alive || leaves[w.Peer.ID] {
			unused = append(unused, w.GUIDs...)
		}
		if alive {
			s.byPeer[w.Peer.ID].learn(w)
			continue
		}
		delete(s.words, of)
		s.count(w, -1)
		expired = append(expired, w)
		for _, g := range w.GUIDs {
			if s.wordOf(w.Peer.ID, g) == w {
				s.drop(w, g)
			}
		}
	}
	unused = slices.DeleteFunc(unused, s.has)
	slices.SortFunc(unused, idspace.Compare)
	for p, g := range s.byPeer { // unordered: left is sorted
		if g.latest == nil { // it has no word any more
			delete(s.byPeer, p)
			leaves[p] = true
		}
	}
	left = slices.Sorted(maps.Keys(leaves))
	return slices.Compact(unused), left, expired
}
