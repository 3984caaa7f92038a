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
	if err := k.Validator().Validate(key, value); err != nil {
		return routingError("put value", fmt.Errorf("%w: %w", ErrInvalid, err))
	}
	if !offline {
		value = bytes.Clone(value) // Slow roots are still sent the value after the call has returned.
		return r.node.callValues(ctx, "put value", func(ctx context.Context) error { return k.Put(ctx, key, value, r.node.settings.acks) })
	}
	if r.node.State() >= StateLeft {
		return routingError("put value", r.node.life.stopError())
	}
	return r.node.valueError("put value", k.PutLocal(ctx, key, value))
}

// callValues runs a call of the value service that needs the overlay.
func (n *Node) callValues(ctx context.Context, op string, call func(context.Context) error) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if err := n.admitJoined(ctx); err != nil {
		return &OpError{Op: op, Err: indeterminate{err}} // Earlier releases reported these as ErrUnknown.
	}
	defer n.life.calls.End(n.life.calls.Begin())
	return n.valueError(op, call(ctx))
}

// valueError converts an error of the value service.
func (n *Node) valueError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, values.ErrNotFound):
		return routing.ErrNotFound
	case errors.Is(err, values.ErrOutdated):
		err = fmt.Errorf("%w: %v", ErrInvalid, err)
	case errors.Is(err, values.ErrStopped):
		err = indeterminate{n.life.stopError()}
	case errors.Is(err, values.ErrDatastore):
		err = datastoreError(err)
	case errors.Is(err, values.ErrNoRoom):
		err = fmt.Errorf("%w: %w", ErrLimit, err)
	}
	if errors.Is(err, values.ErrFewRoots) {
		err = indeterminate{err}
	}
	return &OpError{Op: op, Err: err}
}

// GetValue returns the best value of key among the replies of a majority of its roots; for IPNS
// records, that is the newest. The error is routing.ErrNotFound if the roots have no value, and
// [ErrUnknown] if too few roots reply or the roots may not have received the value yet.
// With routing.Offline, only this node's store is consulted.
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
			case <-r.node.background.Done():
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
	best := k.Local(key)
	if len(best.Bytes) > 0 && !yield(bytes.Clone(best.Bytes)) {
		return nil
	}
	if offline {
		if len(best.Bytes) == 0 {
			return routing.ErrNotFound
		}
		return nil
	}
	err = r.node.callValues(ctx, op, func(ctx context.Context) error { return k.Search(ctx, key, r.node.settings.acks, best, yield) })
	if len(best.Bytes) > 0 && !errors.Is(err, ErrClosed) && !errors.Is(err, ErrLeft) {
		return nil // This node's own copy is a result, even if no root can be asked.
	}
	return err
}

// checkValueKey validates the key and options of a value operation, and reports whether
// routing.Offline is set.
func checkValueKey(k *values.Service, op, key string, opts []routing.Option) (offline bool, err error) {
	var o routing.Options
	if err := o.Apply(opts...); err != nil {
		return false, routingError(op, fmt.Errorf("%w: %w", ErrOption, err))
	}
	if name, _, err := record.SplitKey(key); err != nil || k.Validator()[name] == nil || name == values.MergeSpace {
		return false, routing.ErrNotSupported
	}
	if len(key) > wire.MaxValueKey {
		return false, routingError(op, fmt.Errorf("%w: a key of %d bytes, at most %d allowed", ErrOption, len(key), wire.MaxValueKey))
	}
	return o.Offline, nil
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

func (n *Node) openValues(ctx context.Context) (*values.Service, error) {
	validator := n.settings.validator
	if validator == nil {
		validator = defaultValidator(n.host.Peerstore())
	}
	validator = maps.Clone(validator)
	// n.overlay does not exist yet, so the merger is looked up lazily.
	validator[values.MergeSpace] = values.Merges{
		Of: func(app string) func([][]byte) ([]byte, error) { return n.overlay.MergerOf(app) }, Weight: n.weight,
	}
	s, err := values.OpenService(ctx, valuesNode{n}, values.Config{
		Network: n.settings.network, Self: n.id, Datastore: n.settings.store, Prefix: n.storeKey(""), Validator: validator,
		Ready: n.life.ready, HadNeighbors: func() bool { return n.overlay.HadNeighbors() },
	})
	if err != nil {
		return nil, datastoreError(err)
	}
	return s, nil
}

// valuesNode implements values.Node.
type valuesNode struct{ *Node }

func (n valuesNode) Salted(key string) (salted []ID) {
	roots := n.settings.roots
	for salt := range roots {
		salted = append(salted, idspace.Hex.Salted(GUIDFromBytes([]byte(key)), salt, roots))
	}
	return salted
}

func (n valuesNode) Roles(keys []ID, successors int) []values.Role {
	roles, peers := make([]values.Role, len(keys)), make([][]ID, len(keys))
	n.overlay.Inspect(func(core *node.Node) {
		for i, key := range keys {
			if peers[i], roles[i].Root = core.Answers(key, successors); !roles[i].Root && core.Active() {
				peers[i] = []ID{core.NextHop(key).To} // zero while all candidates are suspected
			}
		}
	})
	for i, ids := range peers {
		for _, id := range ids {
			_, record := n.overlay.PeerInfo(id)
			roles[i].Peers = append(roles[i].Peers, values.Peer{ID: id, Generation: record.GetGeneration()})
		}
	}
	return roles
}

func (n valuesNode) Neighbors() (ids []ID) {
	n.overlay.Inspect(func(core *node.Node) {
		for id := range core.Uses {
			ids = append(ids, id)
		}
	})
	return ids
}

func (n valuesNode) MayBeCutOff(d time.Duration) (yes bool) {
	n.overlay.Inspect(func(core *node.Node) { yes = core.MayBeCutOff(d) })
	return yes
}

func (n valuesNode) QueryRoot(ctx context.Context, salted ID, request *wire.ValueRequest) (*wire.ValueReply, error) {
	return valueReply(n.query(ctx, salted, valueApp, wire.Pack(request)))
}

func (n valuesNode) QueryNode(ctx context.Context, to ID, request *wire.ValueRequest) (*wire.ValueReply, error) {
	return valueReply(n.sendTo(ctx, to, valueApp, wire.Pack(request)))
}

func valueReply(d Delivery, err error) (*wire.ValueReply, error) {
	if err != nil {
		return nil, err
	}
	m, err := wire.Unpack(d.Reply, new(wire.ValueReply))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return m, nil
}

func (valuesNode) Busy(err error) bool { return errors.Is(err, ErrBusy) }

func (valuesNode) Refused(err error) bool {
	return errors.As(err, new(HandlerError)) || errors.Is(err, ErrNoHandler) || errors.Is(err, ErrNotJoined)
}

func (valuesNode) Gone(err error) bool { return errors.Is(err, ErrNoRoute) }
