package tapestry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/ipfs/boxo/ipns"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/values"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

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
		for name, inner := range v {
			if inner == nil {
				return fmt.Errorf("WithValidator: the validator for %q is nil", name)
			}
		}
		s.validator = v
		return nil
	}
}

// WithNamespacedValidator adds the validator for the keys that begin with /name/ to the default
// ones, or to those of [WithValidator]. It replaces any other for that name.
func WithNamespacedValidator(name string, v record.Validator) Option {
	return func(s *settings) error {
		if v == nil || name == "" || name == values.MergeSpace || strings.Contains(name, "/") {
			return fmt.Errorf("WithNamespacedValidator(%q): want a validator, and a name without a slash that is not %q", name, values.MergeSpace)
		}
		if s.validators == nil {
			s.validators = record.NamespacedValidator{}
		}
		s.validators[name] = v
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
//
// Of two values that the validator ranks equally, the later put wins.
func (r *Routing) PutValue(ctx context.Context, key string, value []byte, opts ...routing.Option) error {
	_, err := retry(ctx, r, func() (struct{}, error) { return struct{}{}, stack.Of(r.node).Values.Put(ctx, key, value, opts...) })
	return err
}

// Quorum makes [Routing.GetValue] and [Routing.SearchValue] wait for the replies of n roots, or of
// all if there are fewer; see [WithRoots]. They always wait for a majority, and for at most three
// seconds beyond it. The option of that name in kad-dht has the same effect.
func Quorum(n int) routing.Option {
	return func(o *routing.Options) error {
		if o.Other == nil {
			o.Other = map[any]any{}
		}
		o.Other[values.QuorumOptionKey{}] = n
		return nil
	}
}

// GetValue returns the best value of key among the replies of a majority of its roots; for IPNS
// records, that is the newest. The error is routing.ErrNotFound if the roots have no value, and
// [ErrUnknown] if too few roots reply or the roots may not have received the value yet.
// With routing.Offline, only this node's store is consulted. As in kad-dht, a value of fewer roots
// is returned if the others fail, and comes with an error if ctx has run out of time.
//
// Expired values are deleted. If a node from [NewRouting] finds no value with the option
// routing.Expired, the error therefore also matches routing.ErrNotSupported.
func (r *Routing) GetValue(ctx context.Context, key string, opts ...routing.Option) (best []byte, err error) {
	expiry := overlay.Expiry(ctx)
	for value, err := range retrySeq(ctx, r, false, r.search(ctx, "get value", key, opts)) {
		var o routing.Options
		if err == routing.ErrNotFound && r.node.settings.standalone && o.Apply(opts...) == nil && o.Expired {
			err = fmt.Errorf("%w, and expired values are not kept: %w", err, routing.ErrNotSupported)
		}
		if err != nil {
			return best, err
		}
		best = value
	}
	return best, cutShort(ctx, expiry, "get value")
}

// search iterates over successively better values of key.
func (r *Routing) search(ctx context.Context, op, key string, opts []routing.Option) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		more := true
		err := stack.Of(r.node).Values.Search(ctx, op, key, opts, func(value []byte) bool {
			more = yield(value, nil)
			return more
		})
		if err != nil && more {
			yield(nil, publicError(err))
		}
	}
}

// SearchValue is like [Routing.GetValue], but streams the values as they arrive, each better than
// the previous one. It closes the channel after the best value of a majority of the roots, when no
// value is found, or when ctx is done. If the search has run out of time, ctx.Err() is not nil by
// then.
func (r *Routing) SearchValue(ctx context.Context, key string, opts ...routing.Option) (<-chan []byte, error) {
	if _, err := stack.Of(r.node).Values.CheckKey("search value", key, opts); err != nil {
		return nil, publicError(err)
	}
	return sendAll(ctx, r, retrySeq(ctx, r, true, r.search(ctx, "search value", key, opts)), 0), nil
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
// The value is stored at the key's roots and their successors, and moves when nodes join and leave.
// Every node of the overlay must call [Node.HandleMerge] for app before it joins, because any node
// may become a root. The [Merger] must also be idempotent, because updates can arrive more than
// once; Tally and Entries in package aggregate qualify. All updates are eventually merged, even
// those from different sides of a partition.
//
// MergeValue returns once enough roots have replied; see [WithRoots]. Otherwise the error matches
// [ErrUnknown], and the update may still take effect. A read also fails with ErrUnknown if it finds
// nothing at roots that may not have received the value yet. It may miss recent updates by other
// nodes, unless [After] is used.
//
// An update fails with [ErrLimit] if it would make the value larger than 8 KiB (see [Weigher]), or
// add a writer to a value that has 1024. An update that removes something always fits, and updates
// that have been acknowledged are merged regardless of the limits. Each node is one writer, unless
// it restarts with a new key or without a datastore, or cannot find its previous update in a
// partition. After a partition, a value can grow to 1 MiB, so that no update is lost.
//
// A value lasts while any node reads or updates it. It expires 48 hours after its last use, or up
// to about an hour earlier if that was a read.
func (n *Node) MergeValue(ctx context.Context, key string, app AppID, delta []byte, opts ...MergeOption) (Merged, error) {
	var o mergeOptions
	for _, opt := range opts {
		opt(&o)
	}
	if err := overlay.CheckApp("merge value", keyOf(GUID{}, app)); err != nil {
		return Merged{}, publicError(err)
	}
	expiry := overlay.Expiry(ctx)
	value, token, err := stack.Of(n).Values.Merge(ctx, string(app), key, delta, o.after)
	return Merged{Value: value, Token: token}, callError(expiry, err)
}

// A Weigher is a [Merger] whose values contain tombstones. Without it, a removal that replaces an
// entry with a larger tombstone would not fit in a full value.
type Weigher interface {
	// Weight returns how many bytes of value count against the size limit of [Node.MergeValue]: at
	// most len(value), and fewer after each removal. Including tombstones, an update that adds weight
	// may make the value up to 32 KiB large.
	Weight(value []byte) int
}

// A Counter is an eventually consistent sum to which any node can add, also during a partition. It
// is stored like a value of [Node.MergeValue], with the same guarantees and errors, but needs no
// [Merger] and no bookkeeping by the caller: each successful Add counts exactly once, across
// restarts of any node. A Counter that no node has read or changed for two days expires, and so
// returns to zero.
//
// A Counter is safe for concurrent use.
type Counter struct {
	node *Node
	key  string
}

// Counter returns the counter with the given key. A counter need not be created; it starts at zero.
func (n *Node) Counter(key string) *Counter { return &Counter{n, key} }

// Add adds delta, which may be negative, and returns the total. If the error matches [ErrUnknown],
// delta may or may not be counted, but is counted at most once.
func (c *Counter) Add(ctx context.Context, delta int64) (total int64, err error) {
	expiry := overlay.Expiry(ctx)
	total, err = stack.Of(c.node).Values.Add(ctx, c.key, delta)
	return total, callError(expiry, err)
}

// Value returns the total. It may miss recent additions by other nodes.
func (c *Counter) Value(ctx context.Context) (int64, error) { return c.Add(ctx, 0) }
