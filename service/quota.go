package service

import (
	"context"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
)

// A quota counts the connections of a listener, until they are closed and their data is delivered.
// Sessions call it with their locks held.
type quota struct {
	maxConns, maxPerPeer int

	mu      sync.Mutex
	conns   int
	perPeer map[peer.ID]int // no zero entries
	empty   chan struct{}   // closed when conns returns to 0
}

func (q *quota) reserve(client peer.ID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.conns >= q.maxConns || q.perPeer[client] >= q.maxPerPeer {
		return false
	}
	if q.conns == 0 {
		q.empty = make(chan struct{})
	}
	q.conns++
	q.perPeer[client]++
	return true
}

func (q *quota) release(client peer.ID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.perPeer[client]--
	if q.perPeer[client] == 0 {
		delete(q.perPeer, client)
	}
	q.conns--
	if q.conns == 0 {
		close(q.empty)
	}
}

// awaitEmpty waits until there is no connection. It returns false if ctx is done first.
func (q *quota) awaitEmpty(ctx context.Context) bool {
	q.mu.Lock()
	conns, empty := q.conns, q.empty
	q.mu.Unlock()
	if conns == 0 {
		return true
	}
	select {
	case <-empty:
		return true
	case <-ctx.Done():
		return false
	}
}
