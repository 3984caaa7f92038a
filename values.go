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

// valueApp is the reserved application for storing and querying values (docs/protocol/extensions.md
// §7.7).
const valueApp AppID = "/tapestry/value"

// WithValidator sets the validators for [Routing.PutValue], which decide whether a value is valid
// and which of two values is better. v[NAME] handles the keys that begin with /NAME/. All nodes of
// an overlay must use the same validators.
//
// The default accepts IPNS records ("ipns") and public keys ("pk"), as is usual in libp2p. With an
// empty v, the node accepts no such values.
func WithValidator(v record.NamespacedValidator) Option {
	return func(s *settings) error {
		if v == nil {
			return errors.New("WithValidator(nil): use an empty validator to accept no values")
		}
		s.validator = v
		return nil
	}
}

// defaultValidator returns the validators that Kubo uses.
func defaultValidator(keys peerstore.KeyBook) record.NamespacedValidator {
	return record.NamespacedValidator{"pk": record.PublicKeyValidator{}, "ipns": ipns.Validator{KeyBook: keys}}
}

// PutValue stores value under key, at the key's roots and their successors. It returns once enough
// roots have acknowledged; see [WithRoots]. The value is kept for 48 hours or until it becomes
// invalid; put it again to keep it longer. With routing.Offline, only this node stores the value.
//
// A key has the form /NAME/…. The error is routing.ErrNotSupported if the node has no validator for
// NAME (see [WithValidator]), and [ErrInvalid] if the value is invalid or the roots have a better
// one.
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
		return putLocal(ctx, k, key, value)
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	switch err := k.Put(ctx, key, value, r.node.settings.acks); {
	case err == nil:
		return nil
	case errors.Is(err, values.ErrOutdated):
		return routingError("put value", errOutdated)
	case errors.Is(err, values.ErrStopped):
		return routingError("put value", ErrClosed)
	default:
		return routingError("put value", err)
	}
}

var errOutdated = fmt.Errorf("%w: %v", ErrInvalid, values.ErrOutdated)

// GetValue returns the best value of key among the replies of a majority of its roots; for IPNS
// records, that is the newest. The error is routing.ErrNotFound if the roots have no value, and
// [ErrUnknown] if too few roots reply. With routing.Offline, only this node's store is consulted.
func (r *Routing) GetValue(ctx context.Context, key string, opts ...routing.Option) (best []byte, err error) {
	err = r.searchValue(ctx, "get value", key, opts, func(value []byte) bool {
		best = value
		return true
	})
	return best, err
}

// SearchValue is like [Routing.GetValue], but streams the values as they arrive, each better than
// the previous one. It closes the channel after the best value of a majority of the roots, when no
// value is found, or when ctx is done.
func (r *Routing) SearchValue(ctx context.Context, key string, opts ...routing.Option) (<-chan []byte, error) {
	if _, err := checkValueKey(r.node.values, "search value", key, opts); err != nil {
		return nil, err
	}
	found := make(chan []byte)
	go func() {
		defer close(found)
		// The interface cannot report errors; the caller sees the closed channel.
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

// searchValue calls yield with successively better values of key, until yield returns false.
func (r *Routing) searchValue(ctx context.Context, op, key string, opts []routing.Option, yield func([]byte) bool) error {
	k := r.node.values
	offline, err := checkValueKey(k, op, key, opts)
	if err != nil {
		return err
	}
	best, _ := k.Store.Value(key, time.Now())
	if len(best.Bytes) > 0 && !yield(bytes.Clone(best.Bytes)) {
		return nil
	}
	if offline {
		if len(best.Bytes) == 0 {
			return routing.ErrNotFound
		}
		return nil
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	switch err := k.Search(ctx, key, best, yield); {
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

// checkValueKey validates the key and options of a value operation, and reports whether
// routing.Offline is set.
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

// putLocal stores a value on this node only.
func putLocal(ctx context.Context, k *values.Service, key string, value []byte) error {
	v, err := k.PutLocal(ctx, key, value)
	switch {
	case err != nil:
		return routingError("put value", err)
	case !bytes.Equal(v.Bytes, value):
		return routingError("put value", errOutdated)
	}
	return nil
}

// handleValue handles a peer's request to get or store a value.
func (n *Node) handleValue(ctx context.Context, in p2p.Inbound) ([]byte, error) {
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

// Merged is the result of [Node.MergeValue].
type Merged struct {
	Value []byte // nil if the key has no value
	// Token is an opaque version that covers all updates in Value. Send it to another node, which can
	// pass it to [After] to read a value that includes those updates.
	Token []byte
}

// A MergeOption configures [Node.MergeValue].
type MergeOption func(*mergeOptions)

type mergeOptions struct{ after []byte }

// After makes MergeValue wait for a value that includes all updates covered by token, a
// Merged.Token from any node. This provides causal consistency.
func After(token []byte) MergeOption {
	return func(m *mergeOptions) { m.after = token }
}

// MergeValue merges delta into the eventually consistent value (a state-based CRDT) of key, and
// returns the result. A nil delta only reads.
//
// The value is stored at the key's roots and their successors, and is limited to 8 KiB. Every node
// of the overlay must call [Node.HandleMerge] for app, because any node may become a root. The
// [Merger] must also be idempotent, because updates can arrive more than once; Tally and Entries in
// package aggregate qualify. All updates are eventually merged, even those from different sides of
// a partition.
//
// MergeValue returns once enough roots have replied; see [WithRoots]. Otherwise the error matches
// [ErrUnknown], and the update may still take effect. If the update does not fit, the error is
// [ErrLimit]. A read may miss recent updates by other nodes, unless [After] is used.
//
// A value expires 48 hours after its last update, and can have up to 256 writers. A node counts as
// a new writer after each restart, and after it has updated about a thousand other values.
func (n *Node) MergeValue(ctx context.Context, key string, app AppID, delta []byte, opts ...MergeOption) (Merged, error) {
	const op = "merge value"
	var o mergeOptions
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
	case len(delta) > 8<<10:
		err = fmt.Errorf("%w: %d bytes, at most %d allowed", ErrPayloadTooLarge, len(delta), 8<<10)
	case n.overlay.MergerOf(string(app)) == nil:
		err = fmt.Errorf("%w: HandleMerge(%q, …) was not called", ErrNoHandler, app)
	}
	if err != nil {
		return Merged{}, &OpError{Op: op, Err: err}
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	v, err := n.values.Merge(ctx, string(app), key, delta, after.Clocks, max(n.settings.acks, n.settings.roots/2+1))
	switch {
	case errors.Is(err, values.ErrNoRoom):
		err = fmt.Errorf("%w: %w", ErrLimit, err)
		return Merged{}, &OpError{Op: op, Err: err}
	case errors.Is(err, values.ErrFewRoots):
		return Merged{}, &OpError{Op: op, Err: indeterminate{err}}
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
	// n.overlay does not exist yet, so the merger is looked up lazily.
	validator[values.MergeSpace] = values.Merges{Of: func(app string) func([][]byte) ([]byte, error) { return n.overlay.MergerOf(app) }}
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
	n.overlay.Inspect(func(core *node.Node) {
		for i, key := range keys {
			next[i], roles[i].Root = core.Answers(key, successors)
		}
	})
	for i, ids := range next {
		for _, id := range ids {
			successor := values.Successor{ID: id}
			if _, rec := n.overlay.PeerInfo(id); rec != nil {
				successor.Generation = rec.Generation
			}
			roles[i].Successors = append(roles[i].Successors, successor)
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
