package values

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Merged is a handle for one merged value.
type Merged struct {
	*Service
	merges   Merges
	app, key string
	quorum   int
}

// merged returns a handle for an application's merged value.
func (s *Service) merged(app, key string) Merged {
	return Merged{s, s.validator[MergeSpace].(Merges), app, mergeKey(app, key), max(s.node.Acks, s.node.Roots/2+1)}
}

// A DeltaFunc returns the delta for an update, given the current value and the update's clock. It
// may be called more than once.
type DeltaFunc func(value []byte, by *wire.Clock) ([]byte, error)

// tokenPollInterval is how often the roots are read while their value is older than a token.
const tokenPollInterval = 200 * time.Millisecond

// Do applies an update, unless delta is nil, and returns the merge of the roots' values. It polls
// the roots until the result covers the vector clock after. ctx must have a deadline.
//
// An error that matches ErrFewRoots or ErrStopped means that the update may still take effect.
func (m Merged) Do(ctx context.Context, delta DeltaFunc, after []*wire.Clock) (*wire.MergedValue, error) {
	w := m.writers.acquire(m.key)
	defer m.writers.release(m.key, w)
	var v Value
	var err error
	if delta != nil {
		v, err = m.update(ctx, w, delta)
	} else {
		v, err = m.fetch(ctx, w.acknowledged())
	}
	for err == nil || (errors.Is(err, errUnsure) && len(after) > 0) {
		if result, err := m.decode(v); err != nil || covers(result.Clocks, after) {
			m.renew(ctx, w, v)
			return result, err
		}
		if !job.Sleep(ctx, tokenPollInterval) {
			return nil, fmt.Errorf("%w: their value is older than the token", ErrFewRoots)
		}
		v, err = m.fetch(ctx, v)
	}
	return nil, err
}

// renewTimeout bounds how long a read waits for its renewal.
const renewTimeout = time.Second

// renew restarts the TTL of a value that has been read, at most once per renewalThreshold. It
// waits, because the reader may exit right afterwards. After a failure, the next read renews.
func (m Merged) renew(ctx context.Context, w *writer, v Value) {
	if len(v.Bytes) == 0 || time.Since(v.Put) <= renewalThreshold+ageResolution || !w.renewing.TryLock() {
		return
	}
	defer w.renewing.Unlock()
	replies := m.queryRoots(ctx, &wire.ValueRequest{Key: []byte(m.key), Value: v.Bytes, Exempt: true})
	ctx, cancel := m.node.WithTimeFraction(ctx, 0.5)
	defer cancel()
	select {
	case <-replies: // One root passes the value on to the others.
	case <-ctx.Done():
	case <-time.After(renewTimeout):
	}
}

func (m Merged) decode(v Value) (*wire.MergedValue, error) {
	decoded, err := wire.Unpack(v.Bytes, new(wire.MergedValue))
	decoded.App = m.app
	return decoded, err
}

// fetch returns known, which may be empty, merged with the values of the roots.
func (m Merged) fetch(ctx context.Context, known Value) (Value, error) {
	var overflow error
	replies, err := m.read(ctx, m.key, m.quorum, 0, func(v Value) (found bool, err error) {
		both, err := m.merges.mergeValues(known, v)
		if err == nil {
			known = both
		} else if errors.Is(err, ErrNoRoom) {
			overflow = err // A partial value must not be returned without an error.
		}
		return len(known.Bytes) > 0, err
	})
	if len(known.Bytes) > 0 {
		m.readRepair(m.key, known, replies)
	}
	return known, errors.Join(err, overflow)
}

// An update is a value with a new delta, ready to be sent.
type update struct {
	Value
	clock *wire.Clock
	prior uint64 // the writer's count before the update
	adds  bool   // see Merges.checkUpdate
}

// update applies a delta, and returns the result merged with the values of the roots.
func (m Merged) update(ctx context.Context, w *writer, delta DeltaFunc) (Value, error) {
	u, err := m.prepare(ctx, w, delta)
	if err != nil {
		return Value{}, err
	}
	v, err := m.send(ctx, u)
	switch {
	case err == nil:
		w.confirmed(m.merges, u.clock, v)
	case errors.Is(err, ErrNoRoom) && w.refused(ctx, u):
		err = errors.Join(err, ErrFewRoots)
	}
	return v, err
}

// prepare merges a delta into the latest value that this node knows, and persists the update's
// clock. It reads the roots if it has no cached value, or if the update does not fit in that value.
func (m Merged) prepare(ctx context.Context, w *writer, delta DeltaFunc) (u update, err error) {
	if err := w.turn.LockContext(ctx); err != nil {
		return u, err
	}
	defer w.turn.Unlock()
	if err := m.writers.load(ctx, m.key, w); err != nil {
		return u, err
	}
	base := w.cached()
	if len(base.Bytes) > 0 {
		u, err = m.apply(w, base, delta)
	}
	if len(base.Bytes) == 0 || errors.Is(err, ErrNoRoom) {
		// An update must also succeed in a partition, where the roots cannot be sure of having
		// everything.
		if base, err = m.fetch(ctx, Value{}); err != nil && !errors.Is(err, errUnsure) {
			return u, err
		}
		u, err = m.apply(w, base, delta)
	}
	if err == nil {
		err = m.writers.persist(ctx, m.key, u.clock)
	}
	if err == nil {
		w.sent(u.clock, u.Value)
	}
	return u, err
}

// apply merges a delta into base, and checks the result against the limits.
func (m Merged) apply(w *writer, base Value, delta DeltaFunc) (u update, err error) {
	before, err := m.decode(base)
	if err != nil {
		return u, err
	}
	u.clock, u.prior = w.next(before.Clocks)
	change, err := delta(before.Value, u.clock)
	if err != nil {
		return u, err
	}
	after, err := m.merges.add(before, change, u.clock)
	if err != nil {
		return u, err
	}
	u.Value = Value{Bytes: wire.Pack(after), Put: time.Now()}
	u.adds, err = m.merges.checkUpdate(before, after)
	return u, err
}

// send sends an update to the roots, and returns it merged with the first quorum of their replies.
// The error is ErrNoRoom alone only if every root has refused the update.
func (m Merged) send(ctx context.Context, u update) (Value, error) {
	var replies []rootReply
	var refusal error
	all, errs, refusals := u.Value, []error{ErrFewRoots}, 0
	pending := m.queryRoots(ctx, &wire.ValueRequest{Key: []byte(m.key), Value: u.Bytes, Exempt: !u.adds})
	for i := 0; i < cap(pending) && len(replies) < m.quorum; i++ {
		select {
		case r := <-pending:
			both := all
			if r.err == nil && len(r.Bytes) == 0 {
				r.Value = u.Value // An empty reply means that the root's value equals the one sent.
			} else if r.err == nil {
				both, r.err = m.merges.mergeValues(all, r.Value)
			} else if isRemote(r.err, ErrNoRoom) {
				refusal = ErrNoRoom
				refusals++
				continue
			}
			if r.err != nil {
				errs = append(errs, r.err)
				continue
			}
			all, replies = both, append(replies, r)
		case <-ctx.Done():
			return all, errors.Join(append(errs, refusal, ctx.Err())...)
		case <-m.group.Done():
			return all, ErrStopped
		}
	}
	switch {
	case refusals == cap(pending):
		return all, refusal
	case len(replies) < m.quorum:
		return all, errors.Join(append(errs, refusal)...)
	}
	m.readRepair(m.key, all, replies)
	return all, nil
}
