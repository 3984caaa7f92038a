package service

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// poolIdleTimeout is the minimum time for which a pool without users is kept.
const poolIdleTimeout = 2 * time.Minute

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
	spares     []candidate // published replicas without a session
	lastCall   time.Time
	probing    bool    // probeSpares is scheduled
	locating   bool    // locateNearest is running
	links      []*link // including retired ones that still have connections
	rng        *rand.Rand
	changed    job.Broadcast // notified by update
	resolved   bool          // a lookup has ended
	lookupErr  error         // from the latest lookup
	watchErr   error         // from the latest result of the watch
	refreshing bool
}

func newPool(d *Dialer, name string) *pool {
	p := &pool{dialer: d, name: name}
	p.picker.Policy = d.policy
	p.picker.Avoided = func(r *replica, why replicas.Reason) { d.endpoint.Avoided(name, r.id, why) }
	p.rng = rand.New(rand.NewPCG(rand.Uint64(), 0))
	p.ctx, p.cancel = context.WithCancel(d.jobs.Context())
	p.update(p.locateNearest)
	d.jobs.Go(p.watch)
	d.jobs.Go(p.expire)
	return p
}

func (p *pool) release() {
	p.dialer.mu.Lock()
	defer p.dialer.mu.Unlock()
	p.users--
	p.used = true
}

// expire closes the pool when it has been unused for poolIdleTimeout. Until then, it trims it.
func (p *pool) expire() {
	for d := p.dialer; job.Sleep(p.ctx, poolIdleTimeout); {
		d.mu.Lock()
		if p.users == 0 && !p.used {
			delete(d.pools, p.name)
			p.cancel()
		}
		p.used = false
		d.mu.Unlock()
		p.update(p.trim)
	}
}

// watch follows the published replicas until the pool closes.
func (p *pool) watch() {
	for found, err := range p.dialer.node.WatchObject(p.ctx, endpoint.GUID(p.name), endpoint.App, p.dialer.locate...) {
		p.update(func() {
			p.resolved, p.lookupErr, p.watchErr = true, err, err
			if err == nil {
				p.setListed(found)
			}
			if len(found) >= minSessions {
				p.locateNearest()
			}
		})
	}
}

// locateNearest adds the nearest replicas as a lookup yields them. The watch learns of them only
// from the roots, which may be far or unreachable, and whose list may be incomplete. It requires
// p.mu, and ends in the background.
func (p *pool) locateNearest() {
	if p.locating {
		return
	}
	d := p.dialer
	p.locating = d.jobs.Go(func() {
		defer p.update(func() { p.locating = false })
		for found, err := range d.node.LocateObject(p.ctx, endpoint.GUID(p.name), endpoint.App, d.locate...) {
			if err == nil {
				p.update(func() { p.addNearest(found) })
			}
		}
	})
}

func (p *pool) addNearest(found tapestry.Replica) {
	for _, c := range p.candidates(found) {
		_, preferred := replicas.ZoneMatch(p.dialer.zone, c.zone)
		// The watch may yet find a preferred replica, and has the latest addresses of a known one.
		if (preferred || p.resolved) && p.find(c.ID) == nil {
			p.add(c)
		}
	}
}

// refresh looks the service up and reconnects to its replicas, without waiting for a notification
// or a backoff. It requires p.mu, and ends in the background.
func (p *pool) refresh() {
	if p.refreshing {
		return
	}
	if p.lookupErr != nil {
		p.locateNearest()
	}
	p.refreshing = p.dialer.jobs.Go(func() {
		var found []tapestry.Replica
		var failure error
		opts := append([]tapestry.LocateOption{tapestry.All(), tapestry.Fresh()}, p.dialer.locate...)
		for r, err := range p.dialer.node.LocateObject(p.ctx, endpoint.GUID(p.name), endpoint.App, opts...) {
			if err == nil {
				found = append(found, r)
			} else if len(found) == 0 && !errors.Is(err, tapestry.ErrNotFound) {
				failure = err
			}
		}
		p.update(func() {
			p.refreshing, p.lookupErr = false, failure
			added, _ := p.addFound(found)
			for r := range added {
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
	p.replenish()
	p.rank()
	p.changed.Notify()
}

// updateAfter ranks the replicas again after a delay.
func (p *pool) updateAfter(delay time.Duration) {
	time.AfterFunc(delay, func() { p.update(func() {}) })
}
