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
	valueHeirs     = 2                // nodes beside each root that store a value
	checkValues    = 30 * time.Second // how often a node checks where its values belong
	checkNewValue  = time.Second      // how soon after it was given one
	valueTimeout   = 5 * time.Second  // for sending one to another node
	keysAtOnce     = 64               // about which the core is asked at once
	sendingsAtOnce = 16
)

// Values stores IPNS records and public keys for others. It sends them to the roots of their keys,
// and to the nodes that would replace these. It also asks others for values.
type Service struct {
	Store     *Store
	Validator record.NamespacedValidator

	group *job.Group
	node  Node
	ready <-chan struct{}

	added   job.Signal
	writers writers
	sent    map[string]*sentValue // only for the goroutine that checks

	mu     sync.Mutex
	asRoot map[idspace.ID]bool // salted keys for which values have come since the last check
}

// Node is what Values needs of its node.
type Node interface {
	// Network names the overlay, for the log.
	Network() string
	// Salted returns the keys whose roots store the value of a key.
	Salted(key string) []idspace.ID
	// Roles returns for each key whether the node is its root, and the next nodes to become it.
	Roles(keys []idspace.ID, heirs int) []Role
	// QueryRoot sends a request to the root of a key.
	QueryRoot(ctx context.Context, at idspace.ID, request *wire.ValueRequest) (*wire.ValueReply, error)
	// SendTo sends a value to a node.
	SendTo(ctx context.Context, to idspace.ID, request *wire.ValueRequest) error
}

// Role is what a node is for a key.
type Role struct {
	Root  bool
	Heirs []Heir // of the root
}

// Heir is a node in one of its lives: it may have lost everything when it is started again.
type Heir struct {
	ID         idspace.ID
	Generation uint64
}

// sentValue says where a value was sent since it last changed.
type sentValue struct {
	change uint64
	begun  time.Time
	salts  []sentSalt
}

// offerAgain is how long a merged value counts as sent. A root may have been replaced by a node
// that has nothing, before this one has noticed.
const offerAgain = 10 * time.Minute

// sentSalt is the part of it for one salted key.
type sentSalt struct {
	root  bool   // this node was the root at the last check
	heirs []Heir // that have the value
	next  bool   // so has the root of the next salt
}

// NewService returns a Service for the values in store. ready is closed when the node becomes an
// active member.
func NewService(n Node, store *Store, v record.NamespacedValidator, ready <-chan struct{}) *Service {
	return &Service{
		Store: store, Validator: v, group: job.NewGroup(), node: n, ready: ready,
		added: job.NewSignal(), writers: newWriters(), sent: make(map[string]*sentValue),
	}
}

// Start starts the replication loop.
func (s *Service) Start() { s.group.Go(func() { s.run(s.group.Context()) }) }

// Stop aborts running queries and waits for the replication loop.
func (s *Service) Stop() { s.group.Stop() }

// Answer stores the value of a request, or replies with a better one. at is the key that it was
// routed to, by the neighbor that has sent it.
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

// PutLocal stores a value at this node, and returns the better one of it and the one that was there.
func (s *Service) PutLocal(ctx context.Context, key string, value []byte) (Value, error) {
	v, err := s.Store.Put(ctx, key, Offer{Bytes: value, Put: time.Now()}, time.Now())
	if err == nil && bytes.Equal(v.Bytes, value) {
		s.added.Notify()
	}
	return v, err
}

// noteRoot notes for which salted key a value has come. Other nodes may be its roots before the
// next check, and get it then.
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

// run sends values to where they belong.
func (s *Service) run(ctx context.Context) {
	select {
	case <-s.ready:
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		timer := time.NewTimer(checkValues)
		select {
		case <-timer.C:
		case <-s.added:
			timer.Reset(checkNewValue)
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

// checkAll checks all values once.
func (s *Service) checkAll(ctx context.Context) {
	asRoot, keys := s.takeRoots(), s.Store.Keys()
	var sending errgroup.Group
	sending.SetLimit(sendingsAtOnce)
	for some := range slices.Chunk(keys, keysAtOnce) {
		var salted []idspace.ID
		for _, key := range some {
			salted = append(salted, s.node.Salted(key)...)
		}
		roles, salts := s.node.Roles(salted, valueHeirs), len(salted)/len(some)
		for i, key := range some {
			v, ok := s.Store.Value(key, time.Now())
			if !ok || ctx.Err() != nil {
				continue
			}
			sent, from, to := s.sentOf(key, v, salts), i*salts, (i+1)*salts
			for salt, at := range salted[from:to] {
				sent.salts[salt].root = sent.salts[salt].root || asRoot[at]
			}
			sending.Go(func() error {
				s.sendWhereMissing(ctx, key, v, sent, salted[from:to], roles[from:to])
				return nil
			})
		}
	}
	_ = sending.Wait() // what has failed is tried again
	for key := range s.sent {
		if _, there := slices.BinarySearch(keys, key); !there {
			delete(s.sent, key)
		}
	}
}

// sentOf says where a value was sent. If it has changed, no heir has it yet.
func (s *Service) sentOf(key string, v Value, salts int) *sentValue {
	sent := s.sent[key]
	if sent == nil {
		sent = &sentValue{change: v.Change, begun: time.Now(), salts: make([]sentSalt, salts)}
		s.sent[key] = sent
	}
	if IsMerged(key) && time.Since(sent.begun) > offerAgain {
		sent.begun = time.Now()
		for i := range sent.salts {
			sent.salts[i] = sentSalt{root: true}
		}
	}
	if sent.change != v.Change {
		sent.change = v.Change
		for i := range sent.salts {
			sent.salts[i].heirs, sent.salts[i].next = nil, false
		}
	}
	return sent
}

// sendWhereMissing sends a value to the heirs of this node that do not have it. Where this node is
// no longer the root, it sends the value to the new one.
func (s *Service) sendWhereMissing(ctx context.Context, key string, v Value, sent *sentValue, salted []idspace.ID, roles []Role) {
	for i, role := range roles {
		done := &sent.salts[i]
		switch {
		case role.Root:
			done.root = true
			if next := nextRoot(roles, i); !done.next && next >= 0 && IsMerged(key) {
				done.next = s.sendToRoot(ctx, salted[next], key, v)
			}
			for _, heir := range role.Heirs {
				if !slices.Contains(done.heirs, heir) && s.send(ctx, func(ctx context.Context) error {
					return s.node.SendTo(ctx, heir.ID, requestOf(key, v))
				}) {
					done.heirs = append(done.heirs, heir)
				}
			}
		case done.root:
			done.heirs = nil
			done.root = !s.sendToRoot(ctx, salted[i], key, v)
		}
	}
}

// nextRoot returns the next salt of which this node is not the root, -1 if there is none. Each root
// of a merged value gives it to that one. So what a single root has goes around.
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

// send reports whether a value has arrived.
func (s *Service) send(ctx context.Context, f func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, valueTimeout)
	defer cancel()
	err := f(ctx)
	if err != nil && ctx.Err() == nil {
		logger.Debugw("a value is not where it belongs yet", "network", s.node.Network(), "error", err)
	}
	return err == nil
}
