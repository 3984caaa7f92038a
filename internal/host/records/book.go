package records

import (
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Book knows where other nodes can be dialed: from their signed records, and from the
// user for seeds. Its size is bounded; the entry that was unused for the longest time goes
// first.
//
// Addresses get into the host's peerstore only when a node is dialed. So records of any number
// of nodes cannot fill it.
type Book struct {
	self    idspace.ID // needs no entry
	entries *lru.Cache[idspace.ID, bookEntry]
	seeds   *lru.Cache[idspace.ID, peer.AddrInfo]
}

// maxSeeds is how many seeds' addresses are kept. Sources may name new ones forever.
const maxSeeds = 1024

type bookEntry struct {
	peer   peer.ID
	record *wire.NodeRecord // nil if only the peer ID is known
}

// NewBook returns an address book for node self that holds up to size records.
func NewBook(self idspace.ID, size int) (*Book, error) {
	entries, err := lru.New[idspace.ID, bookEntry](size)
	if err != nil {
		return nil, err
	}
	seeds, err := lru.New[idspace.ID, peer.AddrInfo](maxSeeds)
	if err != nil {
		return nil, err
	}
	return &Book{self, entries, seeds}, nil
}

// IDOf returns the node ID of a peer (docs/protocol.md §2.1).
func IDOf(p peer.ID) idspace.ID { return idspace.Hash([]byte(p)) }

// Add adds a verified node record, unless a newer one is known.
func (b *Book) Add(r *wire.NodeRecord) {
	id := r.ID()
	if id == b.self {
		return
	}
	if old, ok := b.entries.Peek(id); ok && old.record != nil && !r.Newer(old.record) {
		return
	}
	b.entries.Add(id, bookEntry{peer.ID(r.Peer), r})
}

// Remove removes what a node's record says. Addresses that the user has given stay.
func (b *Book) Remove(id idspace.ID) { b.entries.Remove(id) }

// AddSeed adds addresses that the user has given.
func (b *Book) AddSeed(info peer.AddrInfo) { b.seeds.Add(IDOf(info.ID), info) }

// Contains reports whether a node's record is in the book.
func (b *Book) Contains(id idspace.ID) bool { return id == b.self || b.entries.Contains(id) }

// Len returns the number of records in the book.
func (b *Book) Len() int { return b.entries.Len() }

// Peer returns the peer ID of a node.
func (b *Book) Peer(id idspace.ID) (peer.ID, bool) {
	if e, ok := b.entries.Get(id); ok {
		return e.peer, true
	}
	s, ok := b.seeds.Get(id)
	return s.ID, ok
}

// Record returns a node's record, or nil.
func (b *Book) Record(id idspace.ID) *wire.NodeRecord {
	e, _ := b.entries.Peek(id)
	return e.record
}

// Generation returns the generation of a node's record, or 0.
func (b *Book) Generation(id idspace.ID) uint64 { return b.Record(id).GetGeneration() }

// Addrs returns all addresses at which a node may be dialed.
func (b *Book) Addrs(id idspace.ID) []multiaddr.Multiaddr {
	s, _ := b.seeds.Get(id)
	all := append([]multiaddr.Multiaddr(nil), s.Addrs...)
	e, ok := b.entries.Get(id)
	if !ok || e.record == nil {
		return all
	}
	return append(all, recordAddrs(e.record)...)
}

// recordAddrs returns the addresses in a record that can be read.
func recordAddrs(r *wire.NodeRecord) (all []multiaddr.Multiaddr) {
	for _, raw := range r.Addrs {
		if a, err := multiaddr.NewMultiaddrBytes(raw); err == nil {
			all = append(all, a)
		}
	}
	return all
}
