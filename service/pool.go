package service

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/service/endpoint"
)

const (
	// maxReplicas is the number of replicas that a pool takes from one lookup. It keeps up to as many
	// again that later lookups no longer list.
	maxReplicas = 16
	// poolIdleTimeout is the minimum time for which a pool without users is kept.
	poolIdleTimeout = 2 * time.Minute
	// rewatchDelay is the wait before a watch is restarted, after the node had too many.
	rewatchDelay = 5 * time.Second
)

// A pool tracks the replicas of one service for one dialer.
type pool struct {
	dialer *Dialer
	name   string
	ctx    context.Context // canceled when the pool, its dialer or its node is closed
	cancel context.CancelFunc

	// Dialer.mu guards these two.
	users int
	used  bool // there has been a user since the last check for expiry

	mu         sync.Mutex
	picker     replicas.Picker[*replica]
	rng        *rand.Rand
	changed    chan struct{} // closed and replaced by update
	resolved   bool          // a lookup has ended
	lookupErr  error         // from the latest lookup
	refreshing bool
}

func newPool(d *Dialer, name string) *pool {
	p := &pool{dialer: d, name: name, changed: make(chan struct{})}
	p.picker.Policy = d.policy
	p.rng = rand.New(rand.NewPCG(rand.Uint64(), 0))
	p.ctx, p.cancel = context.WithCancel(d.endpoint.Jobs.Context())
	d.endpoint.Jobs.Go(p.watch)
	d.endpoint.Jobs.Go(p.expire)
	return p
}

func (p *pool) release() {
	p.dialer.mu.Lock()
	defer p.dialer.mu.Unlock()
	p.users--
	p.used = true
}

// expire closes the pool when it has been unused for poolIdleTimeout.
func (p *pool) expire() {
	for d := p.dialer; job.Sleep(p.ctx, poolIdleTimeout); {
		d.mu.Lock()
		if p.users == 0 && !p.used {
			delete(d.pools, p.name)
			p.cancel()
		}
		p.used = false
		d.mu.Unlock()
	}
}

// watch follows the published replicas until the pool closes.
func (p *pool) watch() {
	for again := true; again; again = job.Sleep(p.ctx, rewatchDelay) {
		for found, err := range p.dialer.node.WatchObject(p.ctx, endpoint.GUID(p.name), endpoint.App, p.dialer.locate...) {
			p.update(func() {
				p.resolved, p.lookupErr = true, err
				if err == nil {
					p.setListed(p.add(found))
				}
			})
		}
	}
}

// setListed records which replicas are published. One that is no longer listed is kept while its
// session works: a replica that shuts down says so itself, so the lookup may be at fault.
func (p *pool) setListed(listed map[*replica]bool) {
	unlisted := 0
	for _, r := range p.picker.Replicas {
		if r.listed != listed[r] {
			r.listed = listed[r]
			r.wake.Notify()
		}
		if !r.listed && r.link != nil {
			unlisted++
			if unlisted > maxReplicas {
				r.link.retire()
			}
		}
	}
}

// add adds or updates the usable replicas among those found, and returns them.
func (p *pool) add(found []tapestry.Replica) map[*replica]bool {
	d, added := p.dialer, map[*replica]bool{}
	for _, f := range found {
		if f.ID == d.node.ID() {
			f.Peer, f.Zone = peer.AddrInfo{ID: d.endpoint.Self}, d.endpoint.Zone
		}
		// The peer differs from the node if that publishes for guests, which cannot be replicas.
		if len(added) < maxReplicas && tapestry.NodeIDFromPeer(f.Peer.ID) == f.ID && (d.pinned == nil || d.pinned[f.Peer.ID]) {
			if match, within := replicas.ZoneMatch(d.zone, f.Zone); within || !d.local {
				r := p.replica(f.Peer.ID)
				r.setAddrs(f.Peer.Addrs)
				r.zone = f.Zone
				r.Match = match
				added[r] = true
			}
		}
	}
	if len(found) > len(added) && !d.local { // Other publishers may have crowded out the pinned ones.
		for id := range d.pinned {
			added[p.replica(id)] = true
		}
	}
	return added
}

// refresh looks the service up and reconnects to its replicas, without waiting for a notification
// or a backoff. It requires p.mu, and ends in the background.
func (p *pool) refresh() {
	if p.refreshing {
		return
	}
	p.refreshing = p.dialer.endpoint.Jobs.Go(func() {
		var found []tapestry.Replica
		var failure error
		opts := append([]tapestry.LocateOption{tapestry.All(), tapestry.Fresh()}, p.dialer.locate...)
		for r, err := range p.dialer.node.LocateObject(p.ctx, endpoint.GUID(p.name), endpoint.App, opts...) {
			if err == nil {
				found = append(found, r)
			} else if !errors.Is(err, tapestry.ErrNotFound) {
				failure = err
			}
		}
		p.update(func() {
			p.refreshing, p.lookupErr = false, failure
			for r := range p.add(found) {
				r.reconnectNow()
			}
		})
	})
}

// update calls change with the lock held, ranks the replicas again, and wakes all waiters.
func (p *pool) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.rank()
	close(p.changed)
	p.changed = make(chan struct{})
}

// updateAfter ranks the replicas again after a delay.
func (p *pool) updateAfter(delay time.Duration) {
	time.AfterFunc(delay, func() { p.update(func() {}) })
}
