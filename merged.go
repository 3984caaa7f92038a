package tapestry

import (
	"bytes"
	"context"
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/service/values"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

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
// it restarts without a datastore or cannot find its previous update in a partition.
//
// A value expires 48 hours after its last update.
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
	case len(delta) > values.MaxWeight:
		err = fmt.Errorf("%w: %d bytes, at most %d allowed", ErrPayloadTooLarge, len(delta), values.MaxWeight)
	case n.overlay.MergerOf(string(app)) == nil:
		err = fmt.Errorf("%w: HandleMerge(%q, …) was not called", ErrNoHandler, app)
	}
	if err != nil {
		return Merged{}, &OpError{Op: op, Err: err}
	}
	var update values.DeltaFunc
	if delta != nil {
		update = func([]byte, *wire.Clock) ([]byte, error) { return delta, nil }
	}
	var v *wire.MergedValue
	if err := n.callValues(ctx, op, func(ctx context.Context) (err error) {
		v, err = n.merged(app, key).Do(ctx, update, after.Clocks)
		return err
	}); err != nil {
		return Merged{}, err
	}
	return Merged{Value: bytes.Clone(v.Value), Token: wire.Pack(&wire.MergedValue{Clocks: v.Clocks})}, nil
}

func (n *Node) merged(app AppID, key string) values.Merged {
	return n.values.Merged(string(app), key, max(n.settings.acks, n.settings.roots/2+1))
}

// A Weigher is a [Merger] whose values contain tombstones. Without it, a removal that replaces an
// entry with a larger tombstone would not fit in a full value.
type Weigher interface {
	// Weight returns how many bytes of value count against the size limit of [Node.MergeValue]: at
	// most len(value), and fewer after each removal. Including tombstones, an update that adds weight
	// may make the value up to 32 KiB large.
	Weight(value []byte) int
}

// weight returns the weight of a merged value of app.
func (n *Node) weight(app string, value []byte) (weight int) {
	w, ok := n.weighers.Load(AppID(app))
	if !ok {
		return len(value)
	}
	defer func() {
		if p := recover(); p != nil {
			logger.Errorw("Weigher panicked", "app", app, "panic", p)
			weight = len(value)
		}
	}()
	return w.(Weigher).Weight(value)
}

// counterApp is the reserved application of counters.
const counterApp AppID = "/tapestry/counter"

// counterMerger merges counters. Their size depends only on the number of writers, which has its
// own limit.
type counterMerger struct{}

func (counterMerger) Merge(a, b []byte) ([]byte, error) { return values.MergeCounters(a, b) }
func (counterMerger) Weight([]byte) int                 { return 0 }

// A Counter is an eventually consistent sum to which any node can add, also during a partition. It
// is stored like a value of [Node.MergeValue], with the same guarantees and errors, but needs no
// [Merger] and no bookkeeping by the caller: each successful Add counts exactly once, across
// restarts of any node. A Counter expires, and so returns to zero, 48 hours after the last Add.
//
// A Counter is safe for concurrent use. Nodes of releases without counters cannot store them.
type Counter struct {
	node *Node
	key  string
}

// Counter returns the counter with the given key. A counter need not be created; it starts at zero.
func (n *Node) Counter(key string) *Counter { return &Counter{n, key} }

// Add adds delta, which may be negative, and returns the total. If the error matches [ErrUnknown],
// delta may or may not be counted, but is counted at most once.
func (c *Counter) Add(ctx context.Context, delta int64) (total int64, err error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if err := c.node.admitJoined(ctx); err != nil { // Unlike the error of callValues, this one is definite.
		return 0, &OpError{Op: "counter", Err: err}
	}
	err = c.node.callValues(ctx, "counter", func(ctx context.Context) (err error) {
		total, err = c.node.merged(counterApp, c.key).Count(ctx, delta)
		return err
	})
	return total, err
}

// Value returns the total. It may miss recent additions by other nodes.
func (c *Counter) Value(ctx context.Context) (int64, error) { return c.Add(ctx, 0) }
