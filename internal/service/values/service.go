package values

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-log/v2"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"golang.org/x/sync/errgroup"
)

var logger = log.Logger("tapestry/pub")

const (
	numSuccessors      = 2                // successors of each root that also store a value
	checkInterval      = 30 * time.Second // how often the placement of all values is checked
	newValueDelay      = time.Second      // delay between storing a new value and replicating it
	sendTimeout        = 5 * time.Second  // timeout for sending a value to another node
	inspectChunk       = 64               // keys looked up per call into the core
	maxConcurrentSends = 16
)

// A Service reads and writes values at their roots, and stores values on behalf of other nodes. It
// replicates each stored value to the root's successors, and hands it over when the root changes.
// It is safe for concurrent use.
type Service struct {
	Store     *Store
	Validator record.NamespacedValidator

	group *job.Group
	node  Node
	ready <-chan struct{}

	added   job.Signal
	writers writers
	sent    map[string]*replication // owned by the replication loop

	mu     sync.Mutex
	asRoot map[idspace.ID]bool // salted keys for which this node stored a value since the last check
}

// Node is a Service's access to the overlay.
type Node interface {
	// Network returns the name of the overlay, for logging.
	Network() string
	// Salted returns the salted keys of key. The root of each salted key stores the value.
	Salted(key string) []idspace.ID
	// Roles returns this node's role for each salted key, with up to the given number of successors.
	Roles(keys []idspace.ID, successors int) []Role
	// QueryRoot sends a request to the root of a salted key, and returns the reply.
	QueryRoot(ctx context.Context, at idspace.ID, request *wire.ValueRequest) (*wire.ValueReply, error)
	// SendTo sends a value to a specific node.
	SendTo(ctx context.Context, to idspace.ID, request *wire.ValueRequest) error
}

// A Role describes this node's responsibility for a salted key.
type Role struct {
	Root       bool
	Successors []Successor // the nodes that take over if the root fails
}

// A Successor identifies one run of a node. It includes the generation, because a restarted node
// may have lost its values.
type Successor struct {
	ID         idspace.ID
	Generation uint64
}

// replication records which nodes have received a value since it last changed.
type replication struct {
	change uint64
	begun  time.Time
	salts  []saltReplication
}

// resendInterval is how often a merged value is sent to its roots again. A root may have been
// replaced by a node without the value, unnoticed by this node.
const resendInterval = 10 * time.Minute

// saltReplication is the replication state for one salted key.
type saltReplication struct {
	root       bool        // this node was the root at the last check
	successors []Successor // successors that have the value
	next       bool        // the root of the next salt has the value
}

// NewService returns a Service for the values in store. ready is closed when the node becomes an
// active member.
func NewService(n Node, store *Store, v record.NamespacedValidator, ready <-chan struct{}) *Service {
	return &Service{
		Store: store, Validator: v, group: job.NewGroup(), node: n, ready: ready,
		added: job.NewSignal(), writers: newWriters(), sent: make(map[string]*replication),
	}
}

// Start starts the replication loop.
func (s *Service) Start() { s.group.Go(func() { s.run(s.group.Context()) }) }

// Stop aborts running queries and waits for the replication loop.
func (s *Service) Stop() { s.group.Stop() }

// Answer handles a peer's request. It stores the request's value, if any, and replies with the
// stored value if that differs. at is the salted key that the request was routed to, and by is the
// neighbor that delivered it.
func (s *Service) Answer(ctx context.Context, at, by idspace.ID, m *wire.ValueRequest) (*wire.ValueReply, error) {
	reply, now := new(wire.ValueReply), time.Now()
	key := string(m.Key)
	v, _ := s.Store.Value(key, now)
	if len(m.Value) > 0 {
		before := v.Change
		o := Offer{Bytes: m.Value, Put: now.Add(-time.Duration(m.AgeS) * time.Second), By: by}
		var err error
		if v, err = s.Store.Put(ctx, key, o, now); err != nil {
			return nil, err
		}
		if v.Change != before {
			s.noteRoot(at)
			s.added.Notify()
		}
	}
	if string(v.Bytes) != string(m.Value) {
		reply.Value, reply.AgeS = v.Bytes, age(v, now)
	}
	return reply, nil
}

// PutLocal stores a value on this node only, unless the stored one is better. It returns the value
// that is stored afterwards.
func (s *Service) PutLocal(ctx context.Context, key string, value []byte) (Value, error) {
	v, err := s.Store.Put(ctx, key, Offer{Bytes: value, Put: time.Now()}, time.Now())
	if err == nil && bytes.Equal(v.Bytes, value) {
		s.added.Notify()
	}
	return v, err
}

// noteRoot records that this node stored a value as the root of at. If the root changes before the
// next check, that check then hands the value over.
func (s *Service) noteRoot(at idspace.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.asRoot == nil {
		s.asRoot = make(map[idspace.ID]bool)
	}
	s.asRoot[at] = true
}

func (s *Service) takeRoots() map[idspace.ID]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.asRoot
	s.asRoot = nil
	return all
}

func age(v Value, now time.Time) uint32 { return uint32(max(0, now.Sub(v.Put)) / time.Second) }

func requestOf(key string, v Value) *wire.ValueRequest {
	return &wire.ValueRequest{Key: []byte(key), Value: v.Bytes, AgeS: age(v, time.Now())}
}

// run is the replication loop. It checks all values periodically, and shortly after a new one
// arrives.
func (s *Service) run(ctx context.Context) {
	select {
	case <-s.ready:
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		timer := time.NewTimer(checkInterval)
		select {
		case <-timer.C:
		case <-s.added:
			timer.Reset(newValueDelay)
			select {
			case <-timer.C:
			case <-ctx.Done():
			}
		case <-ctx.Done():
		}
		timer.Stop()
		s.checkAll(ctx)
	}
}

// checkAll replicates every stored value to the nodes that should have it but do not.
func (s *Service) checkAll(ctx context.Context) {
	asRoot, keys := s.takeRoots(), s.Store.Keys()
	var sending errgroup.Group
	sending.SetLimit(maxConcurrentSends)
	for some := range slices.Chunk(keys, inspectChunk) {
		var salted []idspace.ID
		for _, key := range some {
			salted = append(salted, s.node.Salted(key)...)
		}
		roles, salts := s.node.Roles(salted, numSuccessors), len(salted)/len(some)
		for i, key := range some {
			v, ok := s.Store.Value(key, time.Now())
			if !ok || ctx.Err() != nil {
				continue
			}
			sent, from, to := s.replicationOf(key, v, salts), i*salts, (i+1)*salts
			for salt, at := range salted[from:to] {
				sent.salts[salt].root = sent.salts[salt].root || asRoot[at]
			}
			sending.Go(func() error {
				s.replicate(ctx, key, v, sent, salted[from:to], roles[from:to])
				return nil
			})
		}
	}
	_ = sending.Wait() // always nil; the next check retries failed sends
	for key := range s.sent {
		if _, there := slices.BinarySearch(keys, key); !there {
			delete(s.sent, key)
		}
	}
}

// replicationOf returns the replication state of a value, and resets it if the value has changed or
// is due to be resent.
func (s *Service) replicationOf(key string, v Value, salts int) *replication {
	sent := s.sent[key]
	if sent == nil {
		sent = &replication{change: v.Change, begun: time.Now(), salts: make([]saltReplication, salts)}
		s.sent[key] = sent
	}
	if IsMerged(key) && time.Since(sent.begun) > resendInterval {
		sent.begun = time.Now()
		for i := range sent.salts {
			sent.salts[i] = saltReplication{root: true}
		}
	}
	if sent.change != v.Change {
		sent.change = v.Change
		for i := range sent.salts {
			sent.salts[i].successors, sent.salts[i].next = nil, false
		}
	}
	return sent
}

// replicate sends a value to the successors that lack it, for each salt whose root is this node.
// For a salt whose root this node no longer is, it sends the value to the new root.
func (s *Service) replicate(ctx context.Context, key string, v Value, sent *replication, salted []idspace.ID, roles []Role) {
	for i, role := range roles {
		done := &sent.salts[i]
		switch {
		case role.Root:
			done.root = true
			if next := nextRoot(roles, i); !done.next && next >= 0 && IsMerged(key) {
				done.next = s.sendToRoot(ctx, salted[next], key, v)
			}
			for _, successor := range role.Successors {
				if !slices.Contains(done.successors, successor) && s.send(ctx, func(ctx context.Context) error {
					return s.node.SendTo(ctx, successor.ID, requestOf(key, v))
				}) {
					done.successors = append(done.successors, successor)
				}
			}
		case done.root:
			done.successors = nil
			done.root = !s.sendToRoot(ctx, salted[i], key, v)
		}
	}
}

// nextRoot returns the next salt, cyclically, whose root is another node, or -1 if there is none.
// Each root of a merged value forwards it to that root, so an update that reached one root spreads
// to all.
func nextRoot(roles []Role, salt int) int {
	for i := range len(roles) - 1 {
		if next := (salt + 1 + i) % len(roles); !roles[next].Root {
			return next
		}
	}
	return -1
}

func (s *Service) sendToRoot(ctx context.Context, at idspace.ID, key string, v Value) bool {
	return s.send(ctx, func(ctx context.Context) error {
		_, err := s.node.QueryRoot(ctx, at, requestOf(key, v))
		return err
	})
}

// send calls f with a timeout and reports whether it succeeded.
func (s *Service) send(ctx context.Context, f func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	err := f(ctx)
	if err != nil && ctx.Err() == nil {
		logger.Debugw("cannot replicate value, will retry", "network", s.node.Network(), "error", err)
	}
	return err == nil
}
