package rostersync

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
)

// An exchange excludes the others while it gains downloadStep statements per stallTime, which is
// about 30 kbit/s.
const (
	downloadStep = 32
	stallTime    = 2 * time.Second
)

var errDownloading = errors.New("this node is receiving the roster from another")

// A download lets a host that is not admitted yet receive a large roster once, however many peers
// offer it. An admitted host never waits, because a slow peer could then keep a removal from it.
type download struct {
	mu         sync.Mutex
	owner      *batch        // of the exchange that has the turn, or nil
	ended      chan struct{} // closed when owner ends
	progressAt time.Time
	partial    *roster.Roster // what broken exchanges have received, or nil; not in effect
}

// busyFor returns how long the owner keeps its turn without further progress. The caller must hold
// d.mu.
func (d *download) busyFor() time.Duration {
	if d.owner == nil {
		return 0
	}
	return time.Until(d.progressAt.Add(stallTime))
}

// await waits while an exchange has the turn, and returns the partial roster. If there is one, the
// exchange of b gets the turn.
func (d *download) await(ctx context.Context, b *batch) (*roster.Roster, error) {
	for {
		d.mu.Lock()
		left, ended, partial := d.busyFor(), d.ended, d.partial
		if left <= 0 && partial != nil {
			d.giveTurn(b)
		}
		d.mu.Unlock()
		if left <= 0 {
			return partial, nil
		}
		select {
		case <-ended:
		case <-time.After(left):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// giveTurn requires d.mu.
func (d *download) giveTurn(b *batch) {
	d.owner, d.ended, d.progressAt, b.hadTurn = b, make(chan struct{}), time.Now(), true
}

// hasBegun reports whether an exchange has the turn, or has left a partial roster.
func (d *download) hasBegun() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.busyFor() > 0 || d.partial != nil
}

// progress reports that b has gained downloadStep statements. It returns errDownloading if b has to
// yield. An exchange that has once had the turn never does.
func (d *download) progress(b *batch) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.owner == b:
	case d.busyFor() <= 0:
		d.giveTurn(b)
	case b.hadTurn:
		return nil
	default:
		return errDownloading
	}
	d.progressAt = time.Now()
	return nil
}

// keep adds what a broken exchange has received to the partial roster.
func (d *download) keep(b *batch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if b.hadTurn {
		d.partial = cmp.Or(d.partial, new(roster.Roster)).With(b.statements())
	}
}

// end ends the turn of b, if it has it.
func (d *download) end(b *batch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.owner == b {
		d.owner = nil
		close(d.ended)
	}
}

// discard drops the partial roster.
func (d *download) discard() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.partial = nil
}
