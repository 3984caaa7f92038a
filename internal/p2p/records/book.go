package records

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Book is an LRU cache of the peer IDs and addresses of other nodes. Addresses come from signed
// records and, for seeds, from the user.
//
// The Book is separate from the host's peerstore, which receives addresses only when a node is
// dialed. A flood of records therefore cannot fill the peerstore.
type Book struct {
	self    idspace.ID // this node, which is never stored
	entries lru.Cache[idspace.ID, bookEntry]
	seeds   lru.Cache[idspace.ID, peer.AddrInfo]
	routers lru.Cache[idspace.ID, struct{}] // the nodes that clients name as their routers
	mu      sync.Mutex                      // serializes Add and touch with Expire
}

// maxSeeds bounds the number of stored seeds, because sources may keep returning new ones.
const maxSeeds = 1024

type bookEntry struct {
	peer        peer.ID
	record      *wire.NodeRecord // nil if only the peer ID is known
	restartedAt time.Time        // when a record of a higher generation last replaced another
	used        *atomic.Bool     // since the last Expire
}

// NewBook returns an address book for node self that holds up to size records.
func NewBook(self idspace.ID, size int) *Book {
	entries := lru.MustNew[idspace.ID, bookEntry](size)
	seeds := lru.MustNew[idspace.ID, peer.AddrInfo](maxSeeds)
	return &Book{self: self, entries: entries, seeds: seeds, routers: lru.MustNew[idspace.ID, struct{}](size)}
}

// IDOf returns the node ID of a peer (docs/protocol/README.md §2.1).
func IDOf(p peer.ID) idspace.ID { return idspace.Hash([]byte(p)) }

// Add stores a verified node record, unless a newer record of the node is stored.
func (b *Book) Add(r *wire.NodeRecord) {
	id := r.ID()
	if id == b.self {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.entries.Peek(id)
	if !ok {
		e.used = new(atomic.Bool)
	}
	e.used.Store(true)
	if e.record != nil && !r.Newer(e.record) {
		return
	}
	if e.record != nil && r.Generation > e.record.Generation {
		e.restartedAt = time.Now()
	}
	e.peer, e.record = peer.ID(r.Peer), r
	b.entries.Add(id, e)
	for _, router := range wire.IDs(r.Routers) {
		b.routers.Add(router, struct{}{})
	}
}

// touch is like Contains, and marks the record as used.
func (b *Book) touch(id idspace.ID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.entries.Peek(id)
	if ok {
		e.used.Store(true)
	}
	return ok || id == b.self
}

// Expire deletes the records that are not needed, and have been neither received nor read by Peer
// since the previous call. It starts with the oldest, and leaves at least minLen.
func (b *Book) Expire(minLen int, needed func(idspace.ID, peer.ID) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	named := map[idspace.ID]bool{}
	for _, e := range b.entries.Values() {
		id, used := IDOf(e.peer), e.used.Swap(false)
		if !used && b.Len() > minLen && !needed(id, e.peer) {
			b.entries.Remove(id)
			continue
		}
		for _, router := range wire.IDs(e.record.Routers) {
			named[router] = true
		}
	}
	lru.DeleteFunc(b.routers, func(router idspace.ID, _ struct{}) bool { return !named[router] })
}

// IsRouter reports whether the record of some client has named id as its router.
func (b *Book) IsRouter(id idspace.ID) bool { return b.routers.Contains(id) }

// Remove deletes a node's record. Addresses added with AddSeed remain.
func (b *Book) Remove(id idspace.ID) { b.entries.Remove(id) }

// AddSeed stores addresses that the user has supplied.
func (b *Book) AddSeed(info peer.AddrInfo) { b.seeds.Add(IDOf(info.ID), info) }

// Contains reports whether id is this node or a node whose record is stored.
func (b *Book) Contains(id idspace.ID) bool { return id == b.self || b.entries.Contains(id) }

// Len returns the number of records in the book.
func (b *Book) Len() int { return b.entries.Len() }

// Peer returns the peer ID of a node.
func (b *Book) Peer(id idspace.ID) (peer.ID, bool) {
	if e, ok := b.entries.Get(id); ok {
		e.used.Store(true)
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

// Members returns up to limit regular members, the most recently used first.
func (b *Book) Members(limit int) (ids []idspace.ID) {
	for _, id := range slices.Backward(b.entries.Keys()) {
		if len(ids) < limit && !b.Record(id).NeedsRouters() {
			ids = append(ids, id)
		}
	}
	return ids
}

// Generation returns the generation of a node's record, or 0.
func (b *Book) Generation(id idspace.ID) uint64 { return b.Record(id).GetGeneration() }

// RestartedAt returns when the book last learned that a node had restarted, or the zero time.
func (b *Book) RestartedAt(id idspace.ID) time.Time {
	e, _ := b.entries.Peek(id)
	return e.restartedAt
}

// Addrs returns all addresses at which a node may be dialed.
func (b *Book) Addrs(id idspace.ID) []multiaddr.Multiaddr {
	s, _ := b.seeds.Get(id)
	all := append([]multiaddr.Multiaddr(nil), s.Addrs...)
	e, ok := b.entries.Get(id)
	if !ok || e.record == nil {
		return all
	}
	return append(all, AddrsOf(e.record)...)
}

// AddrsOf returns the addresses in a record, skipping those that cannot be parsed.
func AddrsOf(r *wire.NodeRecord) (all []multiaddr.Multiaddr) {
	for _, raw := range r.Addrs {
		if a, err := multiaddr.NewMultiaddrBytes(raw); err == nil {
			all = append(all, a)
		}
	}
	return all
}
