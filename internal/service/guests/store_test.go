package guests

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// signed returns a word of peer i about some content.
func signed(t testing.TB, i int, made time.Time, life time.Duration, content ...string) *wire.GuestWord {
	t.Helper()
	key := p2ptest.Key(5, i)
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	p := payload{Timestamp: made.UnixMilli(), AdvisoryTTL: int64(life), ID: id.String(), Addrs: []string{"/ip4/203.0.113.5/tcp/4001"}}
	for _, c := range content {
		hash, err := multihash.Sum([]byte(c), multihash.SHA2_256, -1)
		if err != nil {
			t.Fatal(err)
		}
		p.Keys = append(p.Keys, cid.NewCidV1(cid.Raw, hash).String())
	}
	text, err := json.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(text)
	signature, err := key.Sign(sum[:])
	if err != nil {
		t.Fatal(err)
	}
	return &wire.GuestWord{Payload: text, Signature: signature}
}

func TestAWordCountsWhileItsPeerSaysSo(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		word *wire.GuestWord
		good bool
	}{
		"new":                   {signed(t, 1, now, time.Hour, "a"), true},
		"a little fast":         {signed(t, 1, now.Add(time.Minute), time.Hour, "a"), true},
		"of tomorrow":           {signed(t, 1, now.Add(24*time.Hour), time.Hour, "a"), false},
		"run out":               {signed(t, 1, now.Add(-2*time.Hour), time.Hour, "a"), false},
		"for ever, long ago":    {signed(t, 1, now.Add(-MaxLife), 1<<62, "a"), false},
		"for less than no time": {signed(t, 1, now, -time.Hour, "a"), false},
		"of nothing":            {signed(t, 1, now, time.Hour), false},
		"too long":              {&wire.GuestWord{Payload: make([]byte, MaxWord+1)}, false},
	} {
		if _, err := Open(c.word, now); (err == nil) != c.good || err != nil && !errors.Is(err, ErrWord) {
			t.Errorf("%s: error %v", name, err)
		}
	}
}

// slowDisk writes when somebody lets it.
type slowDisk struct {
	datastore.Batching
	writes chan struct{}
}

func (d slowDisk) Put(ctx context.Context, k datastore.Key, value []byte) error {
	d.writes <- struct{}{}
	<-d.writes
	return d.Batching.Put(ctx, k, value)
}

func TestWhoLooksForAGuestDoesNotWaitForTheDisk(t *testing.T) {
	disk := slowDisk{dssync.MutexWrap(datastore.NewMapDatastore()), make(chan struct{})}
	s, err := OpenStore(t.Context(), disk, "/x", 40)
	if err != nil {
		t.Fatal(err)
	}
	w, err := Open(signed(t, 1, time.Now(), time.Hour, "a"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	added := make(chan error)
	go func() { added <- s.Add(t.Context(), w) }()
	<-disk.writes
	if words := s.Of(w.GUIDs[0], time.Now()); len(words) > 0 || s.Has(w.GUIDs[0]) {
		t.Error("it is named before it is written down")
	}
	disk.writes <- struct{}{}
	if err := <-added; err != nil || len(s.Of(w.GUIDs[0], time.Now())) != 1 {
		t.Errorf("it is not named afterwards: %v", err)
	}
}

// The clock is an hour behind when the daemon starts.
func TestWordsOutliveAClockThatIsBehind(t *testing.T) {
	under, later := dssync.MutexWrap(datastore.NewMapDatastore()), time.Now().Add(time.Hour)
	s, err := OpenStore(t.Context(), under, "/x", 40)
	if err != nil {
		t.Fatal(err)
	}
	w, err := Open(signed(t, 1, later, time.Hour, "a"), later)
	if err == nil {
		err = s.Add(t.Context(), w)
	}
	if err != nil {
		t.Fatal(err)
	}
	if s, err = OpenStore(t.Context(), under, "/x", 40); err != nil || len(s.Of(w.GUIDs[0], later)) != 1 {
		t.Errorf("it is gone: %v", err)
	}
}

func TestWordsOutliveTheProcessAndRunOut(t *testing.T) {
	under, now := dssync.MutexWrap(datastore.NewMapDatastore()), time.Now()
	open := func() *Store {
		s, err := OpenStore(t.Context(), under, "/x", 40)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	add := func(s *Store, w *wire.GuestWord) Word {
		word, err := Open(w, now)
		if err == nil {
			err = s.Add(t.Context(), word)
		}
		if err != nil {
			t.Fatal(err)
		}
		return word
	}
	s := open()
	add(s, signed(t, 1, now, time.Hour, "a", "b"))
	add(s, signed(t, 1, now, 2*time.Hour, "a"))
	w := add(s, signed(t, 2, now, time.Hour, "a"))
	a := w.GUIDs[0]
	s = open()
	if got := s.Of(a, now); len(got) != 2 || len(s.GUIDs()) != 2 || len(s.Peers()) != 2 || s.OfPeer(w.Peer.ID) == nil {
		t.Fatalf("after a restart: %d words, %d objects, %d peers", len(got), len(s.GUIDs()), len(s.Peers()))
	}
	gone, left, err := s.Expire(t.Context(), now.Add(90*time.Minute))
	if err != nil || len(gone) != 1 || gone[0] == a || !slices.Equal(left, []peer.ID{w.Peer.ID}) {
		t.Errorf("gone %v, left %v, error %v", gone, left, err)
	}
	if s = open(); len(s.GUIDs()) != 1 || s.total != 1 {
		t.Errorf("%d objects left, counted %d", len(s.GUIDs()), s.total)
	}
	// Ten objects are the share of one peer.
	var many []string
	for i := range 10 {
		many = append(many, string(rune('c'+i)))
	}
	add(s, signed(t, 3, now, time.Hour, many...))
	one, err := Open(signed(t, 3, now, time.Hour, "z"), now)
	if err != nil || !errors.Is(s.Add(t.Context(), one), ErrFull) {
		t.Error("a peer has more than its share")
	}
}

// A guest signs its content again before its former word expires, and may group it differently.
// That needs no more room, even if the guest uses its whole share.
func TestARenewalReplacesWhatItRenews(t *testing.T) {
	under, now := dssync.MutexWrap(datastore.NewMapDatastore()), time.Now()
	open := func() *Store {
		s, err := OpenStore(t.Context(), under, "/x", 16)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open()
	for i, w := range []*wire.GuestWord{
		signed(t, 1, now, 24*time.Hour, "a", "b", "c", "d"),
		signed(t, 1, now.Add(time.Second), 24*time.Hour, "d", "a"),
		signed(t, 1, now.Add(2*time.Second), 24*time.Hour, "b", "c"),
		signed(t, 1, now.Add(3*time.Second), 24*time.Hour, "a", "b", "c", "d"),
		signed(t, 1, now, 24*time.Hour, "a", "b", "c", "d"), // somebody sends the first one again
	} {
		word, err := Open(w, now)
		if err == nil {
			err = s.Add(t.Context(), word)
		}
		if err != nil {
			t.Fatalf("word %d: %v", i, err)
		}
	}
	for _, s := range []*Store{s, open()} {
		if len(s.words) != 1 || len(s.GUIDs()) != 4 || s.total != 4 {
			t.Errorf("%d words are left, %d objects, counted %d", len(s.words), len(s.GUIDs()), s.total)
		}
		more, err := Open(signed(t, 1, now, time.Hour, "e"), now)
		if err != nil || !errors.Is(s.Add(t.Context(), more), ErrFull) {
			t.Error("the guest has more than its share")
		}
	}
	for _, c := range []struct {
		after time.Duration
		left  int
	}{{24*time.Hour + time.Second, 4}, {24*time.Hour + time.Minute, 0}} {
		s := open()
		_, left, err := s.Expire(t.Context(), now.Add(c.after))
		if err != nil || len(s.GUIDs()) != c.left || s.total != c.left || len(left)+len(s.Peers()) != 1 {
			t.Errorf("after %v: %d objects, counted %d, want %d, error %v", c.after, len(s.GUIDs()), s.total, c.left, err)
		}
	}
}

// If a guest has been gone for minutes, only those of its objects stay published that others have.
// All come back with the guest.
func TestAbsentGuestsHaveNothing(t *testing.T) {
	s, err := OpenStore(t.Context(), nil, "", 40)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	var words []Word
	for i, content := range [][]string{{"a", "b"}, {"a"}} {
		w, err := Open(signed(t, i, now, time.Hour, content...), now)
		if err == nil {
			err = s.Add(t.Context(), w)
		}
		if err != nil {
			t.Fatal(err)
		}
		words = append(words, w)
	}
	var guest *Word
	for _, w := range s.Latest() {
		if w.Peer.ID == words[0].Peer.ID {
			guest = w
		}
	}
	answers := func(yes bool) {
		t.Helper()
		if _, err := s.Answers(t.Context(), guest, yes); err != nil {
			t.Fatal(err)
		}
	}
	answers(true)
	answers(false)
	for _, c := range []struct {
		after        time.Duration
		unused, left int
	}{{time.Minute, 0, 0}, {3 * time.Minute, 1, 1}, {4 * time.Minute, 0, 0}} {
		unused, left, err := s.Expire(t.Context(), now.Add(c.after))
		if err != nil || len(unused) != c.unused || len(left) != c.left {
			t.Errorf("after %v: %v and %v, error %v", c.after, unused, left, err)
		}
	}
	if a := words[1].GUIDs[0]; !slices.Equal(s.GUIDs(), []idspace.ID{a}) || !s.Has(a) || len(s.Peers()) != 1 {
		t.Errorf("%v of %v are left", s.GUIDs(), s.Peers())
	}
	if answers(true); len(s.GUIDs()) != 2 || len(s.Peers()) != 2 {
		t.Errorf("%v of %v are back", s.GUIDs(), s.Peers())
	}
}

// delegated returns a word that lets node say what the peer with this key has.
func delegated(t testing.TB, key crypto.PrivKey, node idspace.ID, addrs ...string) *wire.GuestWord {
	t.Helper()
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	guest := peer.AddrInfo{ID: id}
	for _, a := range addrs {
		guest.Addrs = append(guest.Addrs, multiaddr.StringCast(a))
	}
	payload, err := DelegationPayload(key.GetPublic(), guest, node, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	signature, err := key.Sign(append([]byte(signedMessage), payload...))
	if err != nil {
		t.Fatal(err)
	}
	return &wire.GuestWord{Payload: payload, Signature: signature}
}

// A delegation is valid for one node only. That is also true for old peer IDs, which do not
// contain the key.
func TestDelegationsAreForOneNode(t *testing.T) {
	old, _, err := crypto.GenerateRSAKeyPair(2048, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	node, other, object := idspace.Hash([]byte("node")), idspace.Hash([]byte("other")), idspace.Hash([]byte("object"))
	for _, key := range []crypto.PrivKey{p2ptest.Key(5, 1), old} {
		word := delegated(t, key, node, "/ip4/203.0.113.5/tcp/4001")
		if got := Named([]*wire.GuestWord{word}, node, object, time.Now()); len(got) != 1 || !got[0].Peer.ID.MatchesPrivateKey(key) || len(got[0].Peer.Addrs) != 1 {
			t.Errorf("named %v", got)
		}
		if got := Named([]*wire.GuestWord{word}, other, object, time.Now()); len(got) != 0 {
			t.Errorf("by another node: %v", got)
		}
		forged := &wire.GuestWord{Payload: []byte(strings.Replace(string(word.Payload), node.String(), other.String(), 1)), Signature: word.Signature}
		if _, err := Open(forged, time.Now()); !errors.Is(err, ErrWord) {
			t.Errorf("changed: error %v", err)
		}
	}
}

// If a peer has too many addresses, those that everybody can dial are kept.
func TestPublicAddressesStay(t *testing.T) {
	var addrs []string
	for i := range 2 * wire.MaxAddrs {
		addrs = append(addrs, fmt.Sprintf("/ip4/127.0.0.%d/tcp/4001", i+1), fmt.Sprintf("/ip4/10.0.0.%d/tcp/4001", i+1))
	}
	addrs = append(addrs, "/ip4/8.8.8.8/tcp/4001", "/dns4/kubo.example.com/tcp/4001")
	w, err := Open(delegated(t, p2ptest.Key(5, 1), idspace.Hash(nil), addrs...), time.Now())
	if err != nil || len(w.Peer.Addrs) != wire.MaxAddrs || w.Peer.Addrs[0].String() != "/ip4/8.8.8.8/tcp/4001" || w.Peer.Addrs[1].String() != "/dns4/kubo.example.com/tcp/4001" {
		t.Errorf("%v, error %v", w.Peer.Addrs, err)
	}
}

// Whatever is sent, only peers that have signed a word are named.
func FuzzWord(f *testing.F) {
	w := signed(f, 1, time.Now(), time.Hour, "a")
	f.Add(w.Payload, w.Signature)
	f.Add([]byte(`{"ID":""}`), []byte{})
	f.Fuzz(func(t *testing.T, payload, signature []byte) {
		word, err := Open(&wire.GuestWord{Payload: payload, Signature: signature}, time.Now())
		if err == nil && word.Delegate.IsZero() && verify(word.Peer.ID, word.Signed) != nil {
			t.Fatal("a word without a signature counts")
		}
	})
}

// TestWordsWithFewObjectsCannotFillTheMemory, though each may have 32 KiB of addresses.
func TestWordsWithFewObjectsCannotFillTheMemory(t *testing.T) {
	const objects = 100
	s, err := OpenStore(t.Context(), nil, "", objects)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	add := func(peer, object int, bytes int) error {
		w, err := Open(signed(t, peer, now, time.Hour, fmt.Sprint(object)), now)
		if err != nil {
			t.Fatal(err)
		}
		w.Signed.Payload = append(w.Signed.Payload, bytes32K[:bytes]...)
		return s.Add(t.Context(), w)
	}
	taken := 0
	for i := range objects {
		if add(i, i, MaxWord-1024) == nil {
			taken++
		}
	}
	if s.bytes > objects*bytesEach || taken == 0 {
		t.Errorf("%d large words are taken, %d bytes", taken, s.bytes)
	}
	if _, _, err := s.Expire(t.Context(), now.Add(2*time.Hour)); err != nil || s.bytes != 0 {
		t.Errorf("%d bytes are counted when there is no word any more, error %v", s.bytes, err)
	}
	for i := range objects / share {
		if err := add(1, i, 512); err != nil {
			t.Errorf("the usual word %d: %v", i, err)
		}
	}
}

// bytes32K is what makes a word large.
var bytes32K [MaxWord]byte
