package values

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Every node that stores a value is responsible for its placement, so that one surviving copy
// restores all others. For each salted key of the value:
//   - The root copies the value to its successors, and to the root of the next salt.
//   - Any other node offers the value to the root: when it starts, when its next hop toward the
//     root changes, and every resyncInterval.

const (
	numSuccessors = 2 // successors of each root that also store a value
	// settleDelay is the time between a change and the replication that it causes. Changes within
	// this time share one pass.
	settleDelay = 200 * time.Millisecond
	// checkInterval is how often all values are checked without a cause.
	checkInterval = 30 * time.Second
	// resyncInterval is how long a node relies on another's confirmation. A distant root may have been
	// replaced by a node without the value, unnoticed by this node.
	resyncInterval = 10 * time.Minute
	// sendTimeout bounds copying a value to one node.
	sendTimeout = 5 * time.Second
	// maxUnprobed is the size in bytes up to which a value is sent without first asking whether the
	// receiver has it.
	maxUnprobed        = 1 << 10
	inspectChunk       = 64 // keys looked up per call into the core
	maxConcurrentSends = 64
)

// replicas tracks which other nodes have this node's values.
type replicas struct {
	wake job.Signal

	mu       sync.Mutex
	byKey    map[string]placement
	pending  map[string]bool // keys for the next pass
	failed   map[string]bool // keys for the next retry
	checkAll bool            // the next pass covers all keys
}

func newReplicas() replicas {
	return replicas{wake: job.NewSignal(), byKey: make(map[string]placement), pending: make(map[string]bool), failed: make(map[string]bool), checkAll: true}
}

// A placement is the replication state of one value.
type placement struct {
	arrivals int       // number of changes so far; detects a change during a pass
	change   uint64    // the Value.Change that the successors have
	since    time.Time // time of the last resynchronization
	salts    []saltPlacement
}

// A saltPlacement is the replication state for one salted key.
type saltPlacement struct {
	root      bool   // this node was the root at the last pass
	confirmed []Peer // the entries of Role.Peers that need nothing; never modified in place
	forwarded bool   // the root of the next salt has the value
}

// An arrival describes how a value has reached this node.
type arrival struct {
	at       idspace.ID // the key that the request was routed to
	handover bool       // the sender is leaving
}

// arrived schedules the replication of a value that has changed. known reports whether the key had
// a value before.
//
// A copy from a root requires nothing of this node, until its view of the overlay changes. But if
// it received the value as a root or from a leaving node, it may have the only copy.
func (s *Service) arrived(key string, known bool, how arrival) {
	salted := s.salted(key)
	var roles []Role
	if !known {
		roles = s.roles(salted)
	}
	r := &s.replicas
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.placementOf(key, len(salted))
	for i, at := range salted {
		switch {
		case how.handover || how.at == at:
			p.salts[i].confirmed = nil
		case p.arrivals == 0 && roles != nil && !roles[i].Root:
			p.salts[i].confirmed = roles[i].Peers
		}
	}
	p.arrivals++
	r.byKey[key], r.pending[key] = p, true
	r.wake.Notify()
}

// placementOf returns a copy of the state of key. r.mu must be held.
func (r *replicas) placementOf(key string, salts int) placement {
	p, ok := r.byKey[key]
	if !ok {
		return placement{since: time.Now(), salts: make([]saltPlacement, salts)}
	}
	p.salts = slices.Clone(p.salts)
	return p
}

// NeighborsChanged schedules a check of all values. appeared reports whether the node has gained a
// neighbor. NeighborsChanged does not block.
func (s *Service) NeighborsChanged(appeared bool) {
	if appeared {
		s.catchUp.neighborJoined(time.Now())
	}
	s.replicas.mu.Lock()
	defer s.replicas.mu.Unlock()
	s.replicas.checkAll = true
	s.replicas.wake.Notify()
}

// replicate is the replication loop.
func (s *Service) replicate(ctx context.Context) {
	periodic := time.Tick(checkInterval)
	backoff := job.Backoff{Min: time.Second, Max: checkInterval}
	var retry <-chan time.Time
	s.expire() // A short run may end before the first check.
	for {
		if complete := s.pass(ctx, s.takePending()); retry == nil && complete {
			backoff.Reset()
		} else if retry == nil {
			retry = time.After(backoff.Next())
		}
		select {
		case <-periodic:
			s.expire()
			s.replicas.mu.Lock()
			s.replicas.checkAll = true
			s.replicas.mu.Unlock()
		case <-retry:
			retry = nil
			s.replicas.mu.Lock()
			maps.Copy(s.replicas.pending, s.replicas.failed)
			clear(s.replicas.failed)
			s.replicas.mu.Unlock()
		case <-s.replicas.wake:
			job.Sleep(ctx, settleDelay)
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return
		}
	}
}

func (s *Service) expire() {
	s.store.Expire(time.Now())
	s.offline.Expire(time.Now())
}

// takePending returns the keys for the next pass.
func (s *Service) takePending() []string {
	r := &s.replicas
	r.mu.Lock()
	defer r.mu.Unlock()
	keys := slices.Collect(maps.Keys(r.pending))
	if r.checkAll {
		keys = s.store.Keys()
		maps.DeleteFunc(r.byKey, func(key string, _ placement) bool {
			_, stored := slices.BinarySearch(keys, key)
			return !stored
		})
	}
	clear(r.pending)
	r.checkAll = false
	return keys
}

// pass copies the values of keys to the nodes that should have them, and reports whether all copies
// succeeded. It records the failed keys for a retry.
func (s *Service) pass(ctx context.Context, keys []string) (complete bool) {
	c := &copier{Service: s, timeout: sendTimeout}
	var sending errgroup.Group
	sending.SetLimit(maxConcurrentSends)
	for some := range slices.Chunk(keys, inspectChunk) {
		var salted []idspace.ID
		for _, key := range some {
			salted = append(salted, s.salted(key)...)
		}
		roles, salts := s.roles(salted), len(salted)/len(some)
		for i, key := range some {
			sending.Go(func() error {
				return c.place(ctx, key, salted[i*salts:(i+1)*salts], roles[i*salts:(i+1)*salts])
			})
		}
	}
	err := sending.Wait()
	if err != nil && ctx.Err() == nil {
		logger.Debugw("cannot replicate some values, will retry", "network", s.node.Network, "error", err)
	}
	return err == nil
}

// place brings the placement of one value up to date.
func (c *copier) place(ctx context.Context, key string, salted []idspace.ID, roles []Role) (err error) {
	r := &c.replicas
	r.mu.Lock()
	p := r.placementOf(key, len(salted))
	r.mu.Unlock()
	v, ok := c.store.peek(key)
	if !ok {
		return nil
	}
	p.update(v, roles)
	for i, role := range roles {
		done := &p.salts[i]
		var confirmed []Peer
		for _, peer := range role.Peers {
			to := target{node: peer.ID}
			if !role.Root {
				to.rootOf = salted[i]
			}
			if slices.Contains(done.confirmed, peer) || c.copy(ctx, key, v, to, &err) {
				confirmed = append(confirmed, peer)
			}
		}
		done.confirmed = confirmed
		if next := nextRoot(roles, i); role.Root && !done.forwarded && next >= 0 {
			done.forwarded = c.copy(ctx, key, v, target{rootOf: salted[next]}, &err)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey[key].arrivals == p.arrivals {
		r.byKey[key] = p
	}
	if err != nil {
		r.failed[key] = true
	}
	return err
}

// update discards the confirmations that no longer hold for the value v and the given roles.
func (p *placement) update(v Value, roles []Role) {
	resync := time.Since(p.since) > resyncInterval
	if resync {
		p.since = time.Now()
	}
	for i, role := range roles {
		roleChanged := role.Root != p.salts[i].root
		changedAtRoot := role.Root && p.change != v.Change
		if resync || roleChanged || changedAtRoot {
			p.salts[i] = saltPlacement{root: role.Root}
		}
	}
	p.change = v.Change
}

// nextRoot returns the next salt, cyclically, whose root is another node, or -1 if there is none.
// Each root forwards a changed value to that root, so an update that reached one root spreads to
// all.
func nextRoot(roles []Role, salt int) int {
	for i := range len(roles) - 1 {
		if next := (salt + 1 + i) % len(roles); !roles[next].Root {
			return next
		}
	}
	return -1
}

// A target is the root of the salted key rootOf or, if that is zero, a specific node. For a root,
// node is the next hop if known.
type target struct{ node, rootOf idspace.ID }

// A copier copies values to other nodes during one pass. It skips a node after that node has timed
// out or left, so that the node does not delay every value.
type copier struct {
	*Service
	timeout  time.Duration
	handover bool

	failed sync.Map // the error of each node to skip, by ID
}

// copy makes sure that the target has v, and reports whether it succeeded. It stores an error in
// *errp.
func (c *copier) copy(ctx context.Context, key string, v Value, to target, errp *error) bool {
	failure, _ := c.failed.Load(to.node)
	err, _ := failure.(error)
	if err == nil {
		within, cancel := context.WithTimeout(ctx, c.timeout)
		began := time.Now()
		err = c.offer(within, key, v, to)
		cancel()
		if err != nil && !to.node.IsZero() {
			slow := time.Since(began) > c.timeout/2
			left := to.rootOf.IsZero() && (isRemote(err, errLeaving) || errors.Is(err, overlay.ErrNoRoute))
			if slow || left {
				c.failed.Store(to.node, err)
			}
		}
	}
	if err != nil {
		*errp = err
	}
	return err == nil
}

// offer sends v to the target, unless a probe shows that the target already has it.
func (c *copier) offer(ctx context.Context, key string, v Value, to target) error {
	ask, id := c.askNode, to.node
	if !to.rootOf.IsZero() {
		ask, id = c.askRoot, to.rootOf
	}
	if len(v.Bytes) > maxUnprobed {
		r, err := ask(ctx, id, &wire.ValueRequest{Key: []byte(key), Have: digest(v.Bytes)})
		if err != nil {
			return err
		}
		hasSame := r.Same && r.Version >= v.Version
		has := hasSame || (len(r.Value) > 0 && c.store.Includes(key, valueOf(r), v))
		if has && v.Put.Sub(putTime(r.AgeS)) < renewalThreshold {
			return nil
		}
	}
	m := copyRequest(key, v)
	m.Handover = c.handover
	_, err := ask(ctx, id, m)
	return err
}
