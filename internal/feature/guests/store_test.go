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

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// signed returns a record in which test peer i lists the given content.
func signed(t testing.TB, i int, made time.Time, ttl time.Duration, content ...string) *wire.GuestWord {
	t.Helper()
	key := p2ptest.Key(5, i)
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	p := payload{Timestamp: made.UnixMilli(), AdvisoryTTL: int64(ttl), ID: id.String(), Addrs: []string{"/ip4/203.0.113.5/tcp/4001"}}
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

func TestOpenChecksValidity(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		rec  *wire.GuestWord
		good bool
	}{
		"new":                  {signed(t, 1, now, time.Hour, "a"), true},
		"within clock skew":    {signed(t, 1, now.Add(time.Minute), time.Hour, "a"), true},
		"signed in the future": {signed(t, 1, now.Add(24*time.Hour), time.Hour, "a"), false},
		"expired":              {signed(t, 1, now.Add(-2*time.Hour), time.Hour, "a"), false},
		"older than MaxTTL":    {signed(t, 1, now.Add(-MaxTTL), 1<<62, "a"), false},
		"negative TTL":         {signed(t, 1, now, -time.Hour, "a"), false},
		"no content":           {signed(t, 1, now, time.Hour), false},
		"too long":             {&wire.GuestWord{Payload: make([]byte, MaxRecordSize+1)}, false},
	} {
		if _, err := Open(c.rec, now); (err == nil) != c.good || (err != nil && !errors.Is(err, ErrInvalidRecord)) {
			t.Errorf("%s: error %v", name, err)
		}
	}
}

// slowDisk blocks each write until the test releases it.
type slowDisk struct {
	datastore.Batching
	writes chan struct{}
}

func (d slowDisk) Put(ctx context.Context, k datastore.Key, value []byte) error {
	d.writes <- struct{}{}
	<-d.writes
	return d.Batching.Put(ctx, k, value)
}

func TestStoreReadsDoNotWaitForDisk(t *testing.T) {
	disk := slowDisk{dssync.MutexWrap(datastore.NewMapDatastore()), make(chan struct{})}
	s, err := openStore(t.Context(), disk, "/x", 40)
	if err != nil {
		t.Fatal(err)
	}
	r, err := Open(signed(t, 1, time.Now(), time.Hour, "a"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	added := make(chan error)
	go func() { added <- s.Add(t.Context(), r) }()
	<-disk.writes
	if records := s.Of(r.GUIDs[0], time.Now()); len(records) > 0 || s.Has(r.GUIDs[0]) {
		t.Error("record is visible before it is persisted")
	}
	disk.writes <- struct{}{}
	if err := <-added; err != nil || len(s.Of(r.GUIDs[0], time.Now())) != 1 {
		t.Errorf("record is not visible after Add: %v", err)
	}
}

// The daemon restarts with a clock that is an hour behind.
func TestStoreKeepsRecordsWhenClockIsBehind(t *testing.T) {
	under, later := dssync.MutexWrap(datastore.NewMapDatastore()), time.Now().Add(time.Hour)
	s, err := openStore(t.Context(), under, "/x", 40)
	if err != nil {
		t.Fatal(err)
	}
	r, err := Open(signed(t, 1, later, time.Hour, "a"), later)
	if err == nil {
		err = s.Add(t.Context(), r)
	}
	if err != nil {
		t.Fatal(err)
	}
	if s, err = openStore(t.Context(), under, "/x", 40); err != nil || len(s.Of(r.GUIDs[0], later)) != 1 {
		t.Errorf("record lost after reopening: %v", err)
	}
}

func TestStorePersistsAndExpiresRecords(t *testing.T) {
	under, now := dssync.MutexWrap(datastore.NewMapDatastore()), time.Now()
	open := func() *Store {
		s, err := openStore(t.Context(), under, "/x", 40)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	add := func(s *Store, r *wire.GuestWord) Record {
		rec, err := Open(r, now)
		if err == nil {
			err = s.Add(t.Context(), rec)
		}
		if err != nil {
			t.Fatal(err)
		}
		return rec
	}
	s := open()
	add(s, signed(t, 1, now, time.Hour, "a", "b"))
	add(s, signed(t, 1, now, 2*time.Hour, "a"))
	r := add(s, signed(t, 2, now, time.Hour, "a"))
	a := r.GUIDs[0]
	s = open()
	if got := s.Of(a, now); len(got) != 2 || len(s.GUIDs()) != 2 || len(s.Peers()) != 2 || s.OfPeer(r.Peer.ID) == nil {
		t.Fatalf("after a restart: %d records, %d objects, %d peers", len(got), len(s.GUIDs()), len(s.Peers()))
	}
	gone, left, err := s.Expire(t.Context(), now.Add(90*time.Minute))
	if err != nil || len(gone) != 1 || gone[0] == a || !slices.Equal(left, []peer.ID{r.Peer.ID}) {
		t.Errorf("gone %v, left %v, error %v", gone, left, err)
	}
	s = open()
	if len(s.GUIDs()) != 1 || s.total != 1 {
		t.Errorf("%d objects left, counted %d", len(s.GUIDs()), s.total)
	}
	// The quota of one guest is ten objects.
	var many []string
	for i := range 10 {
		many = append(many, string(rune('c'+i)))
	}
	add(s, signed(t, 3, now, time.Hour, many...))
	one, err := Open(signed(t, 3, now, time.Hour, "z"), now)
	if err != nil || !errors.Is(s.Add(t.Context(), one), ErrFull) {
		t.Error("guest exceeded its quota")
	}
}

// A guest renews its records before they expire, and may group the objects differently. Renewal
// needs no extra capacity, even if the guest's quota is used up.
func TestStoreRenewalReplacesRecords(t *testing.T) {
	under, now := dssync.MutexWrap(datastore.NewMapDatastore()), time.Now()
	open := func() *Store {
		s, err := openStore(t.Context(), under, "/x", 16)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open()
	for i, r := range []*wire.GuestWord{
		signed(t, 1, now, 24*time.Hour, "a", "b", "c", "d"),
		signed(t, 1, now.Add(time.Second), 24*time.Hour, "d", "a"),
		signed(t, 1, now.Add(2*time.Second), 24*time.Hour, "b", "c"),
		signed(t, 1, now.Add(3*time.Second), 24*time.Hour, "a", "b", "c", "d"),
		signed(t, 1, now, 24*time.Hour, "a", "b", "c", "d"), // a replay of the first record
	} {
		rec, err := Open(r, now)
		if err == nil {
			err = s.Add(t.Context(), rec)
		}
		if err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}
	for _, s := range []*Store{s, open()} {
		if len(s.records) != 1 || len(s.GUIDs()) != 4 || s.total != 4 {
			t.Errorf("%d records are left, %d objects, counted %d", len(s.records), len(s.GUIDs()), s.total)
		}
		more, err := Open(signed(t, 1, now, time.Hour, "e"), now)
		if err != nil || !errors.Is(s.Add(t.Context(), more), ErrFull) {
			t.Error("guest exceeded its quota")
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

// An absent guest's objects are withdrawn, unless another guest provides them. They are all
// restored when the guest recovers.
func TestStoreHidesAbsentGuests(t *testing.T) {
	s, err := openStore(t.Context(), nil, "", 40)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	var records []Record
	for i, content := range [][]string{{"a", "b"}, {"a"}} {
		r, err := Open(signed(t, i, now, time.Hour, content...), now)
		if err == nil {
			err = s.Add(t.Context(), r)
		}
		if err != nil {
			t.Fatal(err)
		}
		records = append(records, r)
	}
	var guest *Record
	for _, r := range s.Latest() {
		if r.Peer.ID == records[0].Peer.ID {
			guest = r
		}
	}
	answers := func(yes bool) {
		t.Helper()
		if _, err := s.SetReachable(t.Context(), guest, yes); err != nil {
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
	if a := records[1].GUIDs[0]; !slices.Equal(s.GUIDs(), []idspace.ID{a}) || !s.Has(a) || len(s.Peers()) != 1 {
		t.Errorf("%v of %v are left", s.GUIDs(), s.Peers())
	}
	answers(true)
	if len(s.GUIDs()) != 2 || len(s.Peers()) != 2 {
		t.Errorf("%v of %v are back", s.GUIDs(), s.Peers())
	}
}

// delegated returns a record in which the owner of key authorizes node to list its objects.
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
	signature, err := key.Sign(append([]byte(signedMessagePrefix), payload...))
	if err != nil {
		t.Fatal(err)
	}
	return &wire.GuestWord{Payload: payload, Signature: signature}
}

// A delegation is valid only for the node that it names. This also holds for RSA peer IDs, which do
// not embed the key.
func TestDelegationIsBoundToOneNode(t *testing.T) {
	old, _, err := crypto.GenerateRSAKeyPair(2048, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	node, other, object := idspace.Hash([]byte("node")), idspace.Hash([]byte("other")), idspace.Hash([]byte("object"))
	for _, key := range []crypto.PrivKey{p2ptest.Key(5, 1), old} {
		rec := delegated(t, key, node, "/ip4/203.0.113.5/tcp/4001")
		if got := authorized([]*wire.GuestWord{rec}, node, object, time.Now()); len(got) != 1 || !got[0].Peer.ID.MatchesPrivateKey(key) || len(got[0].Peer.Addrs) != 1 {
			t.Errorf("authorized %v", got)
		}
		if got := authorized([]*wire.GuestWord{rec}, other, object, time.Now()); len(got) != 0 {
			t.Errorf("by another node: %v", got)
		}
		forged := &wire.GuestWord{Payload: []byte(strings.Replace(string(rec.Payload), node.String(), other.String(), 1)), Signature: rec.Signature}
		if _, err := Open(forged, time.Now()); !errors.Is(err, ErrInvalidRecord) {
			t.Errorf("forged record: error %v", err)
		}
	}
}

// If a record has too many addresses, the public ones are kept.
func TestOpenKeepsPublicAddresses(t *testing.T) {
	var addrs []string
	for i := range 2 * wire.MaxAddrs {
		addrs = append(addrs, fmt.Sprintf("/ip4/127.0.0.%d/tcp/4001", i+1), fmt.Sprintf("/ip4/10.0.0.%d/tcp/4001", i+1))
	}
	addrs = append(addrs, "/ip4/8.8.8.8/tcp/4001", "/dns4/kubo.example.com/tcp/4001")
	r, err := Open(delegated(t, p2ptest.Key(5, 1), idspace.Hash(nil), addrs...), time.Now())
	if err != nil || len(r.Peer.Addrs) != wire.MaxAddrs || r.Peer.Addrs[0].String() != "/ip4/8.8.8.8/tcp/4001" || r.Peer.Addrs[1].String() != "/dns4/kubo.example.com/tcp/4001" {
		t.Errorf("%v, error %v", r.Peer.Addrs, err)
	}
}

// FuzzRecord checks that Open accepts only records with a valid signature.
func FuzzRecord(f *testing.F) {
	r := signed(f, 1, time.Now(), time.Hour, "a")
	f.Add(r.Payload, r.Signature)
	f.Add([]byte(`{"ID":""}`), []byte{})
	f.Fuzz(func(t *testing.T, payload, signature []byte) {
		rec, err := Open(&wire.GuestWord{Payload: payload, Signature: signature}, time.Now())
		if err == nil && rec.Delegate.IsZero() && verify(rec.Peer.ID, rec.Signed) != nil {
			t.Fatal("accepted a record without a valid signature")
		}
	})
}

// Records with one object each must not exhaust memory, even though each may have 32 KiB of
// addresses.
func TestStoreLimitsBytes(t *testing.T) {
	const objects = 100
	s, err := openStore(t.Context(), nil, "", objects)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	add := func(peer, object int, bytes int) error {
		r, err := Open(signed(t, peer, now, time.Hour, fmt.Sprint(object)), now)
		if err != nil {
			t.Fatal(err)
		}
		r.Signed.Payload = append(r.Signed.Payload, padding[:bytes]...)
		return s.Add(t.Context(), r)
	}
	taken := 0
	for i := range objects {
		if add(i, i, MaxRecordSize-1024) == nil {
			taken++
		}
	}
	if s.bytes > objects*bytesPerObject || taken == 0 {
		t.Errorf("%d large records accepted, %d bytes", taken, s.bytes)
	}
	if _, _, err := s.Expire(t.Context(), now.Add(2*time.Hour)); err != nil || s.bytes != 0 {
		t.Errorf("%d bytes counted after all records expired, error %v", s.bytes, err)
	}
	for i := range objects / quotaDivisor {
		if err := add(1, i, 512); err != nil {
			t.Errorf("normal-sized record %d: %v", i, err)
		}
	}
}

// padding is appended to make a record large.
var padding [MaxRecordSize]byte
