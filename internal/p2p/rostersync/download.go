package rostersync

import (
	"context"
	"errors"
	"slices"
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
	isNeeded func() bool // whether the host has yet to be admitted

	mu         sync.Mutex
	owner      *batch        // of the exchange that has the turn, or nil
	ended      chan struct{} // closed when owner ends
	progressAt time.Time
	most       int // the statements of the most advanced exchange so far; only more are progress
	partial    *partial
}

// A partial is what broken exchanges have received. It is immutable, and not in effect.
type partial struct {
	*roster.Roster
	restrictions []uint64 // of the senders' rosters
}

// isCompletedBy reports whether the statements in b add all the restrictions that p's senders had.
// Otherwise a removed host could make the admission in p take effect without its own removal.
func (p *partial) isCompletedBy(b *batch) bool {
	got := p.With(b.statements()).Restrictions()
	return !slices.ContainsFunc(p.restrictions, func(want uint64) bool { return want != got })
}

// busyFor returns how long the owner keeps its turn without further progress. The caller must hold
// d.mu.
func (d *download) busyFor() time.Duration {
	if d.owner == nil || !d.isNeeded() {
		return 0
	}
	return time.Until(d.progressAt.Add(stallTime))
}

// await waits while an exchange has the turn. If there is a partial roster, it then returns that,
// and gives the turn to the exchange of b.
func (d *download) await(ctx context.Context, b *batch) (*partial, error) {
	for {
		d.mu.Lock()
		if !d.isNeeded() {
			d.partial = nil
		}
		left, ended, p := d.busyFor(), d.ended, d.partial
		if left <= 0 && p != nil {
			d.giveTurn(b)
			b.resumesAt = p.Len()
		}
		d.mu.Unlock()
		if left <= 0 {
			return p, nil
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
	isOthersTurn := d.owner != b && d.busyFor() > 0
	count := b.resumesAt + len(b.fresh)
	switch {
	case isOthersTurn && !b.hadTurn:
		return errDownloading
	case isOthersTurn || count <= d.most:
		return nil
	case d.owner != b:
		d.giveTurn(b)
	}
	d.most, d.progressAt = count, time.Now()
	return nil
}

// keep adds what a broken exchange has received to the partial roster. restrictions is 0 if the
// sender has not said how to tell a complete one.
func (d *download) keep(b *batch, restrictions uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !b.hadTurn || restrictions == 0 || len(b.fresh) == 0 || !d.isNeeded() {
		return
	}
	before := d.partial
	if before == nil {
		before = &partial{Roster: new(roster.Roster)}
	}
	d.partial = &partial{before.With(b.statements()), append(slices.Clone(before.restrictions), restrictions)}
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
