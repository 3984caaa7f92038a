package services

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	record "github.com/libp2p/go-libp2p-record"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/values"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"golang.org/x/sync/errgroup"
)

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
type Values struct {
	*Job
	Store     *values.Store
	Validator record.NamespacedValidator
	node      ValuesNode

	added   signal
	writers writers
	sent    map[string]*sentValue // only for the goroutine that checks

	mu     sync.Mutex
	asRoot map[idspace.ID]bool // salted keys for which values have come since the last check
}

// ValuesNode is what Values needs of its node.
type ValuesNode interface {
	// Network names the overlay, for the log.
	Network() string
	// Salted returns the keys whose roots store the value of a key.
	Salted(key string) []idspace.ID
	// Roles returns for each key whether the node is its root, and the next nodes to become it.
	Roles(keys []idspace.ID, heirs int) []Role
	// AskValue sends a request to the root of a key.
	AskValue(ctx context.Context, at idspace.ID, request *wire.ValueRequest) (*wire.ValueReply, error)
	// GiveValue sends a value to a node.
	GiveValue(ctx context.Context, to idspace.ID, request *wire.ValueRequest) error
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

// NewValues returns the job of a node.
func NewValues(r *Runner, n ValuesNode, s *values.Store, v record.NamespacedValidator) *Values {
	k := &Values{Job: r.NewJob(), Store: s, Validator: v, node: n, added: newSignal(), writers: newWriters(), sent: make(map[string]*sentValue)}
	k.AtStart(k.run)
	return k
}

// Answer stores the value of a request, or replies with a better one. at is the key that it was
// routed to, by the neighbor that has sent it.
func (k *Values) Answer(ctx context.Context, at, by idspace.ID, m *wire.ValueRequest) (*wire.ValueReply, error) {
	reply, now := new(wire.ValueReply), time.Now()
	key := string(m.Key)
	v, _ := k.Store.Value(key, now)
	if len(m.Value) > 0 {
		before := v.Change
		o := values.Offer{Bytes: m.Value, Put: now.Add(-time.Duration(m.AgeS) * time.Second), By: by}
		var err error
		if v, err = k.Store.Put(ctx, key, o, now); err != nil {
			return nil, err
		}
		if v.Change != before {
			k.noteRoot(at)
			k.added.raise()
		}
	}
	if string(v.Bytes) != string(m.Value) {
		reply.Value, reply.AgeS = v.Bytes, age(v, now)
	}
	return reply, nil
}

// Put stores a value at this node, and returns the better one of it and the one that was there.
func (k *Values) Put(ctx context.Context, key string, value []byte) (values.Value, error) {
	v, err := k.Store.Put(ctx, key, values.Offer{Bytes: value, Put: time.Now()}, time.Now())
	if err == nil && bytes.Equal(v.Bytes, value) {
		k.added.raise()
	}
	return v, err
}

// noteRoot notes for which salted key a value has come. Other nodes may be its roots before the
// next check, and get it then.
func (k *Values) noteRoot(at idspace.ID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.asRoot == nil {
		k.asRoot = make(map[idspace.ID]bool)
	}
	k.asRoot[at] = true
}

func (k *Values) takeRoots() map[idspace.ID]bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := k.asRoot
	k.asRoot = nil
	return all
}

func age(v values.Value, now time.Time) uint32 { return uint32(max(0, now.Sub(v.Put)) / time.Second) }

func requestOf(key string, v values.Value) *wire.ValueRequest {
	return &wire.ValueRequest{Key: []byte(key), Value: v.Bytes, AgeS: age(v, time.Now())}
}

// ValueAnswer is the answer of one root.
type ValueAnswer struct {
	values.Value            // none if the root has the value that it was sent
	At           idspace.ID // the key that was asked
	Err          error
}

// Ask asks all roots of key, and gives them v to store if it has a value. They are asked until the
// deadline of ctx, even if ctx ends before.
func (k *Values) Ask(ctx context.Context, key string, v values.Value) <-chan ValueAnswer {
	request, keys := requestOf(key, v), k.node.Salted(key)
	answers := make(chan ValueAnswer, len(keys))
	until, _ := ctx.Deadline()
	for _, at := range keys {
		k.Go(func(ctx context.Context) {
			ctx, cancel := context.WithDeadline(ctx, until)
			defer cancel()
			a := ValueAnswer{At: at}
			var m *wire.ValueReply
			if m, a.Err = k.node.AskValue(ctx, at, request); a.Err == nil {
				a.Value = values.Value{Bytes: m.Value, Put: time.Now().Add(-time.Duration(m.AgeS) * time.Second)}
			}
			answers <- a
		})
	}
	return answers
}

// Repair sends the best value to the roots that have answered with another, or none.
func (k *Values) Repair(key string, best values.Value, answers []ValueAnswer) {
	for _, a := range answers {
		if !bytes.Equal(a.Bytes, best.Bytes) {
			k.Go(func(ctx context.Context) { k.sendToRoot(ctx, a.At, key, best) })
		}
	}
}

// run sends values to where they belong.
func (k *Values) run(ctx context.Context) {
	k.WaitReady()
	for ctx.Err() == nil {
		timer := time.NewTimer(checkValues)
		select {
		case <-timer.C:
		case <-k.added:
			timer.Reset(checkNewValue)
			select {
			case <-timer.C:
			case <-ctx.Done():
			}
		case <-ctx.Done():
		}
		timer.Stop()
		k.checkAll(ctx)
	}
}

// checkAll checks all values once.
func (k *Values) checkAll(ctx context.Context) {
	asRoot, keys := k.takeRoots(), k.Store.Keys()
	var sending errgroup.Group
	sending.SetLimit(sendingsAtOnce)
	for some := range slices.Chunk(keys, keysAtOnce) {
		var salted []idspace.ID
		for _, key := range some {
			salted = append(salted, k.node.Salted(key)...)
		}
		roles, salts := k.node.Roles(salted, valueHeirs), len(salted)/len(some)
		for i, key := range some {
			v, ok := k.Store.Value(key, time.Now())
			if !ok || ctx.Err() != nil {
				continue
			}
			sent, from, to := k.sentOf(key, v, salts), i*salts, (i+1)*salts
			for salt, at := range salted[from:to] {
				sent.salts[salt].root = sent.salts[salt].root || asRoot[at]
			}
			sending.Go(func() error {
				k.sendWhereMissing(ctx, key, v, sent, salted[from:to], roles[from:to])
				return nil
			})
		}
	}
	_ = sending.Wait() // what has failed is tried again
	for key := range k.sent {
		if _, there := slices.BinarySearch(keys, key); !there {
			delete(k.sent, key)
		}
	}
}

// sentOf says where a value was sent. If it has changed, no heir has it yet.
func (k *Values) sentOf(key string, v values.Value, salts int) *sentValue {
	sent := k.sent[key]
	if sent == nil {
		sent = &sentValue{change: v.Change, begun: time.Now(), salts: make([]sentSalt, salts)}
		k.sent[key] = sent
	}
	if values.IsMerged(key) && time.Since(sent.begun) > offerAgain {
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
func (k *Values) sendWhereMissing(ctx context.Context, key string, v values.Value, sent *sentValue, salted []idspace.ID, roles []Role) {
	for i, role := range roles {
		done := &sent.salts[i]
		switch {
		case role.Root:
			done.root = true
			if next := nextRoot(roles, i); !done.next && next >= 0 && values.IsMerged(key) {
				done.next = k.sendToRoot(ctx, salted[next], key, v)
			}
			for _, heir := range role.Heirs {
				if !slices.Contains(done.heirs, heir) && k.send(ctx, func(ctx context.Context) error {
					return k.node.GiveValue(ctx, heir.ID, requestOf(key, v))
				}) {
					done.heirs = append(done.heirs, heir)
				}
			}
		case done.root:
			done.heirs = nil
			done.root = !k.sendToRoot(ctx, salted[i], key, v)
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

func (k *Values) sendToRoot(ctx context.Context, at idspace.ID, key string, v values.Value) bool {
	return k.send(ctx, func(ctx context.Context) error {
		_, err := k.node.AskValue(ctx, at, requestOf(key, v))
		return err
	})
}

// send reports whether a value has arrived.
func (k *Values) send(ctx context.Context, f func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, valueTimeout)
	defer cancel()
	err := f(ctx)
	if err != nil && ctx.Err() == nil {
		logger.Debugw("a value is not where it belongs yet", "network", k.node.Network(), "error", err)
	}
	return err == nil
}
