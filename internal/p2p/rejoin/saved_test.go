package rejoin

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/failstore"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/test"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/test/logtest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newBook() *records.Book { return records.NewBook(idspace.ID{}, 64) }

// addNode adds r to a book under a new peer ID.
func addNode(b *records.Book, r *wire.NodeRecord) idspace.ID {
	r.Peer = []byte(must(test.RandPeerID()))
	b.Add(r)
	return r.ID()
}

// newSelf returns the signed record of a new node.
func newSelf() *records.Self {
	key, _, err := crypto.GenerateEd25519Key(nil)
	p := must(peer.IDFromPrivateKey(must(key, err)))
	_, anchor := records.NewLease()
	self := records.NewSelf(key, &wire.NodeRecord{Network: "test", Peer: []byte(p), Generation: 1, Lease: anchor})
	must(self.SetAddrs([]multiaddr.Multiaddr{multiaddr.StringCast("/ip4/192.0.2.1/tcp/1")}))
	return self
}

func newStore() *records.Store {
	return records.NewStore(datastore.NewMapDatastore(), "test", idspace.ID{})
}

func TestSavedNeighborsKeepFormerOnes(t *testing.T) {
	amy, bob := newSelf(), newSelf()
	v := records.NewVerifier("test", 8, newBook(), records.Gate{})
	s := LoadNeighbors(t.Context(), newStore(), v, NeighborSource{
		SaveOwnAddrs: func() {}, Classify: func([]idspace.ID) map[idspace.ID]absence.Former { return nil },
	})
	for _, current := range [][]*wire.SignedRecord{{amy.Signed()}, {bob.Signed()}, {bob.Signed()}, {}} {
		s.source.Current = func() []*wire.SignedRecord { return current }
		s.Save()
	}
	if ids := must(s.store.LoadNeighbors(t.Context(), v)); len(ids) != 2 {
		t.Errorf("saved %v, want both neighbors", ids)
	}
}

func TestSurroundingsPersistLatestClients(t *testing.T) {
	s := &Surroundings{store: newStore(), book: newBook()}
	ids := make([]idspace.ID, MaxLocalPeers+1)
	for i := range ids {
		ids[i] = addNode(s.book, &wire.NodeRecord{Client: true})
	}
	s.add(append(ids, addNode(s.book, &wire.NodeRecord{})))
	got := LoadSurroundings(t.Context(), s.store, s.book).localPeers()
	if !slices.EqualFunc(got, ids[1:], func(p peer.AddrInfo, id idspace.ID) bool { return records.IDOf(p.ID) == id }) {
		t.Errorf("loaded %v, want the last %d clients", got, MaxLocalPeers)
	}
}

func TestSurroundingsWarnIfUnreadable(t *testing.T) {
	for _, err := range []error{nil, errors.New("disk failure")} {
		disk := failstore.NewFailstore(datastore.NewMapDatastore(), func(string) error { return err })
		store := records.NewStore(disk, "test", idspace.ID{})
		logged := logtest.Warnings(t, "tapestry/net", func() { LoadSurroundings(t.Context(), store, newBook()) })
		if strings.Contains(logged, "cannot load") != (err != nil) {
			t.Errorf("datastore error %v: logged %q", err, logged)
		}
	}
}
