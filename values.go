package tapestry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/ipfs/boxo/ipns"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/values"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// valueApp is the application under which nodes store values and ask for them (docs/protocol.md
// §7.7).
const valueApp AppID = "/tapestry/value"

// WithValidator says which values the node stores for others, and which of two values is better
// (Routing.PutValue). v[NAME] decides about keys that begin with /NAME/. All nodes of an overlay
// must use the same validators.
//
// The default accepts IPNS records (ipns) and public keys (pk), as usual in libp2p. With an empty v
// the node stores no values.
func WithValidator(v record.NamespacedValidator) Option {
	return func(s *settings) error {
		if v == nil {
			return errors.New("WithValidator(nil): want an empty one for none")
		}
		s.validator = v
		return nil
	}
}

// defaultValidator returns the validators that Kubo uses.
func defaultValidator(keys peerstore.KeyBook) record.NamespacedValidator {
	return record.NamespacedValidator{"pk": record.PublicKeyValidator{}, "ipns": ipns.Validator{KeyBook: keys}}
}

// PutValue stores value under key, at the key's roots and the nodes that would take their place. It
// returns when enough roots have acknowledged (WithRoots). They keep the value for 48 hours, or
// until it is no longer valid. To keep it for longer, put it again.
//
// A key begins with /NAME/. If the node has no validator of that name (WithValidator), the error is
// routing.ErrNotSupported. If the value is not valid, or the roots have a better one, the error is
// ErrInvalid. With routing.Offline only this node stores the value.
func (r *Routing) PutValue(ctx context.Context, key string, value []byte, opts ...routing.Option) error {
	k := r.node.values
	offline, err := checkValueKey(k, "put value", key, opts)
	if err != nil {
		return err
	}
	if len(value) == 0 || len(value) > wire.MaxValue {
		return routingError("put value", fmt.Errorf("%w: a value of %d bytes, want 1 to %d", ErrInvalid, len(value), wire.MaxValue))
	}
	if err := k.Validator.Validate(key, value); err != nil {
		return routingError("put value", fmt.Errorf("%w: %w", ErrInvalid, err))
	}
	if offline {
		return putHere(ctx, k, key, value)
	}
	ctx, cancel := r.node.limit(ctx)
	defer cancel()
	switch err := k.Put(ctx, key, value, r.node.settings.acks); {
	case err == nil:
		return nil
	case errors.Is(err, values.ErrOutdated):
		return routingError("put value", errBetter)
	case errors.Is(err, values.ErrStopped):
		return routingError("put value", ErrClosed)
	default:
		return routingError("put value", err)
	}
}

var errBetter = fmt.Errorf("%w: %v", ErrInvalid, values.ErrOutdated)

// GetValue returns the best value of key in the answers of more than half of its roots. Of IPNS
// records the newest is the best. The error is routing.ErrNotFound if the roots have none, and
// ErrUnknown if too few could be asked. With routing.Offline no other node is asked.
func (r *Routing) GetValue(ctx context.Context, key string, opts ...routing.Option) (best []byte, err error) {
	err = r.searchValue(ctx, "get value", key, opts, func(value []byte) bool {
		best = value
		return true
	})
	return best, err
}

// SearchValue sends the values of key to a channel as the roots name them, each better than the one
// before. It closes the channel when it has the best value of more than half of the roots, when
// there is no value, or when ctx ends.
func (r *Routing) SearchValue(ctx context.Context, key string, opts ...routing.Option) (<-chan []byte, error) {
	if _, err := checkValueKey(r.node.values, "search value", key, opts); err != nil {
		return nil, err
	}
	found := make(chan []byte)
	go func() {
		defer close(found)
		// If there is no value, the caller only sees the closed channel, so the error does not matter.
		_ = r.searchValue(ctx, "search value", key, opts, func(value []byte) bool {
			select {
			case found <- value:
				return true
			case <-ctx.Done():
				return false
			}
		})
	}()
	return found, nil
}

// searchValue calls tell with each value of key that is better than those before, until tell
// returns false.
func (r *Routing) searchValue(ctx context.Context, op, key string, opts []routing.Option, tell func([]byte) bool) error {
	k := r.node.values
	offline, err := checkValueKey(k, op, key, opts)
	if err != nil {
		return err
	}
	best, _ := k.Store.Value(key, time.Now())
	if len(best.Bytes) > 0 && !tell(bytes.Clone(best.Bytes)) {
		return nil
	}
	if offline {
		if len(best.Bytes) == 0 {
			return routing.ErrNotFound
		}
		return nil
	}
	ctx, cancel := r.node.limit(ctx)
	defer cancel()
	switch err := k.Search(ctx, key, best, tell); {
	case err == nil:
		return nil
	case errors.Is(err, values.ErrNotFound):
		return routing.ErrNotFound
	case errors.Is(err, values.ErrStopped):
		return routingError(op, ErrClosed)
	default:
		return routingError(op, fmt.Errorf("%w: %w", ErrUnknown, err))
	}
}

// checkValueKey returns an error if the node does not store values under such keys. offline reports
// whether no other node may be asked.
func checkValueKey(k *values.Service, op, key string, opts []routing.Option) (offline bool, err error) {
	var o routing.Options
	if err := o.Apply(opts...); err != nil {
		return false, routingError(op, fmt.Errorf("%w: %w", ErrOption, err))
	}
	if name, _, err := record.SplitKey(key); err != nil || k.Validator[name] == nil || name == values.MergeSpace {
		return false, routing.ErrNotSupported
	}
	if len(key) > wire.MaxValueKey {
		return false, routingError(op, fmt.Errorf("%w: a key of %d bytes, at most %d allowed", ErrOption, len(key), wire.MaxValueKey))
	}
	return o.Offline, nil
}

// putHere stores a value at this node only.
func putHere(ctx context.Context, k *values.Service, key string, value []byte) error {
	v, err := k.PutLocal(ctx, key, value)
	switch {
	case err != nil:
		return routingError("put value", err)
	case !bytes.Equal(v.Bytes, value):
		return routingError("put value", errBetter)
	}
	return nil
}

// answerValue answers a node that asks for a value or sends one to be stored.
func (n *Node) answerValue(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ValueRequest))
	if err != nil {
		return nil, err
	}
	reply, err := n.values.Answer(ctx, in.Key, in.By, m)
	if err != nil {
		return nil, err
	}
	return wire.Pack(reply), nil
}

// Merged is a value that merges with others.
type Merged struct {
	Value []byte // nil if there is none
	// Token stands for all updates in Value. Send it along with a message that is about them, so that
	// the receiver can ask for a value that has them (After).
	Token []byte
}

// MergeOption is an option of MergeValue.
type MergeOption func(*merging)

type merging struct{ after []byte }

// After has the value include all that the owner of a token had seen, its own updates among them.
func After(token []byte) MergeOption {
	return func(m *merging) { m.after = token }
}

// MergeValue adds delta to the value of a key, and returns the result. A nil delta only reads.
//
// The value is at the key's roots and the nodes that would take their place, up to 8 KiB of it.
// Call HandleMerge for app on every node of the overlay, because any of them may become a root.
// So updates from different nodes, even from two sides of a partition, are all there in the end.
// Merging a value with itself must not change it, because updates may arrive more than once.
// Package aggregate has Tally and Entries for this.
//
// The call returns when enough roots have answered (WithRoots); otherwise errors.Is(err,
// ErrUnknown) is true, and the update may arrive later. If there is no room for it, the error is
// ErrLimit. A read need not see the latest updates of others: use After for those that it must see.
//
// A value is forgotten 48 hours after its last update. At most 256 writers can update it. A node is
// a new one after each start, and after it has written to a thousand others.
func (n *Node) MergeValue(ctx context.Context, key string, app AppID, delta []byte, opts ...MergeOption) (Merged, error) {
	const op = "merge value"
	var o merging
	for _, opt := range opts {
		opt(&o)
	}
	if err := checkApp(op, pointers.Key{App: string(app)}); err != nil {
		return Merged{}, err
	}
	after, err := wire.Unpack(o.after, new(wire.MergedValue))
	switch {
	case err != nil:
		err = fmt.Errorf("%w: After: no token: %w", ErrOption, err)
	case len(delta) > wire.MaxMerged:
		err = fmt.Errorf("%w: %d bytes, at most %d allowed", ErrPayloadTooLarge, len(delta), wire.MaxMerged)
	case n.world.MergerOf(string(app)) == nil:
		err = fmt.Errorf("%w: HandleMerge(%q, …) was not called", ErrNoHandler, app)
	}
	if err != nil {
		return Merged{}, &OpError{Op: op, Err: err}
	}
	ctx, cancel := n.limit(ctx)
	defer cancel()
	v, err := n.values.Merge(ctx, string(app), key, delta, after.Clocks, max(n.settings.acks, n.settings.roots/2+1))
	switch {
	case errors.Is(err, values.ErrNoRoom):
		err = fmt.Errorf("%w: %w", ErrLimit, err)
		return Merged{}, &OpError{Op: op, Err: err}
	case errors.Is(err, values.ErrFewRoots):
		return Merged{}, &OpError{Op: op, Err: unclear{err}}
	case errors.Is(err, context.Canceled) && ctx.Err() == nil:
		return Merged{}, &OpError{Op: op, Err: ErrClosed}
	case err != nil:
		return Merged{}, &OpError{Op: op, Err: err}
	}
	return Merged{Value: bytes.Clone(v.Value), Token: wire.Pack(&wire.MergedValue{Clocks: v.Clocks})}, nil
}

func (n *Node) openValues(ctx context.Context) (*values.Service, error) {
	validator := n.settings.validator
	if validator == nil {
		validator = defaultValidator(n.host.Peerstore())
	}
	validator = maps.Clone(validator)
	// n.world does not exist yet, so the merger is looked up lazily.
	validator[values.MergeSpace] = values.Merges{Of: func(app string) func([][]byte) ([]byte, error) { return n.world.MergerOf(app) }}
	store, err := values.Open(ctx, n.settings.store, n.storeKey("values"), validator, values.DefaultLimits)
	if err != nil {
		return nil, datastoreError(err)
	}
	return values.NewService(valuesNode{n}, store, validator, n.ready), nil
}

// valuesNode implements values.Node.
type valuesNode struct{ *Node }

func (n valuesNode) Network() string { return n.settings.network }

func (n valuesNode) Salted(key string) (salted []ID) {
	roots := n.settings.roots
	for salt := range roots {
		salted = append(salted, idspace.Hex.Salted(GUIDFromBytes([]byte(key)), salt, roots))
	}
	return salted
}

func (n valuesNode) Roles(keys []ID, successors int) []values.Role {
	roles, next := make([]values.Role, len(keys)), make([][]ID, len(keys))
	n.world.Inspect(func(core *node.Node) {
		for i, key := range keys {
			next[i], roles[i].Root = core.Answers(key, successors)
		}
	})
	for i, ids := range next {
		for _, id := range ids {
			successor := values.Heir{ID: id}
			if _, rec := n.world.Who(id); rec != nil {
				successor.Generation = rec.Generation
			}
			roles[i].Heirs = append(roles[i].Heirs, successor)
		}
	}
	return roles
}

func (n valuesNode) QueryRoot(ctx context.Context, salted ID, request *wire.ValueRequest) (*wire.ValueReply, error) {
	d, err := n.Query(ctx, salted, valueApp, wire.Pack(request))
	if err != nil {
		return nil, err
	}
	m, err := wire.Unpack(d.Reply, new(wire.ValueReply))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return m, nil
}

func (n valuesNode) SendTo(ctx context.Context, to ID, request *wire.ValueRequest) error {
	_, err := n.RouteToNode(ctx, to, valueApp, wire.Pack(request), Exactly)
	return err
}
