package cache

import (
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

// exclusions is the set of peers that one download no longer asks. It is safe for concurrent use.
//
// Invariant: the download advances between two readmissions of slow peers, so they cannot keep it
// in a loop.
type exclusions struct {
	mu        sync.Mutex
	ids       []tapestry.ID
	slow      []tapestry.ID // those that were excluded only for their rate
	readmitAt int64         // the least progress at which they get another chance, in bytes
}

func (e *exclusions) add(p peer.ID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if id := tapestry.NodeIDFromPeer(p); !slices.Contains(e.ids, id) {
		e.ids = append(e.ids, id)
	}
}

// addSlow excludes a peer for as long as there is another source.
func (e *exclusions) addSlow(p peer.ID) {
	e.add(p)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.slow = append(e.slow, tapestry.NodeIDFromPeer(p))
}

func (e *exclusions) has(p peer.ID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Contains(e.ids, tapestry.NodeIDFromPeer(p))
}

func (e *exclusions) isSlow(p peer.ID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Contains(e.slow, tapestry.NodeIDFromPeer(p))
}

func (e *exclusions) list() []tapestry.ID {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.ids)
}

// readmitSlow ends the exclusion of slow peers, and reports whether it has done so. progress is
// the most bytes that the download has had.
func (e *exclusions) readmitSlow(progress int64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.slow) == 0 || progress < e.readmitAt {
		return false
	}
	e.ids = slices.DeleteFunc(e.ids, func(id tapestry.ID) bool { return slices.Contains(e.slow, id) })
	e.slow = nil
	e.readmitAt = progress + 1
	return true
}

// readmitAll ends all exclusions. Slow peers still count as slow.
func (e *exclusions) readmitAll() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ids = nil
}
