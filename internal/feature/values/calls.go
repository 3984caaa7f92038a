package values

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// CheckKey validates a key and the options of a call, and returns the options.
func (s *Service) CheckKey(op, key string, opts []routing.Option) (o routing.Options, _ error) {
	if err := o.Apply(opts...); err != nil {
		return o, &overlay.OpError{Op: op, Err: overlay.OptionError(err)}
	}
	if name, _, err := record.SplitKey(key); err != nil || s.validator[name] == nil || name == MergeSpace {
		return o, routing.ErrNotSupported
	}
	if len(key) > wire.MaxValueKey {
		return o, &overlay.OpError{Op: op, Err: fmt.Errorf("%w: a key of %d bytes, at most %d allowed", overlay.ErrOption, len(key), wire.MaxValueKey)}
	}
	return o, nil
}

// Put implements routing.ValueStore's PutValue.
func (s *Service) Put(ctx context.Context, key string, value []byte, opts ...routing.Option) error {
	o, err := s.CheckKey("put value", key, opts)
	if err != nil {
		return err
	}
	if len(value) == 0 || len(value) > wire.MaxValue {
		return &overlay.OpError{Op: "put value", Err: fmt.Errorf("%w: a value of %d bytes, want 1 to %d", overlay.ErrInvalid, len(value), wire.MaxValue)}
	}
	if err := s.validator.Validate(key, value); err != nil {
		return &overlay.OpError{Op: "put value", Err: fmt.Errorf("%w: %w", overlay.ErrInvalid, err)}
	}
	if !o.Offline {
		value = bytes.Clone(value) // Slow roots are still sent the value after the call has returned.
		return s.call(ctx, "put value", func(ctx context.Context) error { return s.put(ctx, key, value) })
	}
	if s.node.State() >= overlay.StateLeft {
		return &overlay.OpError{Op: "put value", Err: s.node.StopError()}
	}
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	return s.callError("put value", s.putLocal(ctx, key, value))
}

// Search calls yield with successively better values of key, until yield returns false.
func (s *Service) Search(ctx context.Context, op, key string, opts []routing.Option, yield func([]byte) bool) error {
	o, err := s.CheckKey(op, key, opts)
	if err != nil {
		return err
	}
	best := s.Local(key)
	if len(best.Bytes) > 0 && !yield(bytes.Clone(best.Bytes)) {
		return nil
	}
	err = routing.ErrNotFound
	if !o.Offline {
		err = s.call(ctx, op, func(ctx context.Context) error { return s.search(ctx, key, quorumOf(o), best, yield) })
	}
	if len(best.Bytes) > 0 && !errors.Is(err, overlay.ErrClosed) && !errors.Is(err, overlay.ErrLeft) {
		return nil // This node's own copy is a result, even if no root can be asked.
	}
	return err
}

// Merge merges delta, unless it is nil, into a value of app. It returns a value that includes the
// updates covered by the token after, and the token of that value.
func (s *Service) Merge(ctx context.Context, app, key string, delta, after []byte) (value, token []byte, err error) {
	const op = "merge value"
	earlier, err := wire.Unpack(after, new(wire.MergedValue))
	if err != nil {
		return nil, nil, &overlay.OpError{Op: op, Err: fmt.Errorf("%w: After: no token: %w", overlay.ErrOption, err)}
	}
	if len(delta) > MaxWeight {
		return nil, nil, &overlay.OpError{Op: op, Err: fmt.Errorf("%w: %d bytes, at most %d allowed", overlay.ErrPayloadTooLarge, len(delta), MaxWeight)}
	}
	if err := s.node.CheckMerger(op, app); err != nil {
		return nil, nil, err
	}
	var update DeltaFunc
	if delta != nil {
		update = func([]byte, *wire.Clock) ([]byte, error) { return delta, nil }
	}
	var v *wire.MergedValue
	err = s.call(ctx, op, func(ctx context.Context) (err error) {
		v, err = s.merged(app, key).Do(ctx, update, earlier.Clocks)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	return bytes.Clone(v.Value), wire.Pack(&wire.MergedValue{Clocks: v.Clocks}), nil
}

// SetWeigher sets the function that returns the weight of app's values. If nil, it is their size.
func (s *Service) SetWeigher(app string, weigh func([]byte) int) { s.weighers.Store(app, weigh) }

// weight returns the weight of a merged value of app.
func (s *Service) weight(app string, value []byte) (weight int) {
	entry, _ := s.weighers.Load(app)
	weigh, _ := entry.(func([]byte) int)
	if weigh == nil {
		return len(value)
	}
	defer func() {
		if p := recover(); p != nil {
			logger.Errorw("Weigher panicked", "app", app, "panic", p)
			weight = len(value)
		}
	}()
	return weigh(value)
}

// counterApp is the reserved application of counters.
const counterApp = "/tapestry/counter"

// Add adds delta to a counter, and returns the total.
func (s *Service) Add(ctx context.Context, key string, delta int64) (total int64, err error) {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	if err := s.node.AdmitJoined(ctx); err != nil { // Unlike the error of call, this one is definite.
		return 0, &overlay.OpError{Op: "counter", Err: err}
	}
	err = s.call(ctx, "counter", func(ctx context.Context) (err error) {
		total, err = s.merged(counterApp, key).Count(ctx, delta)
		return err
	})
	return total, err
}

// call runs a call that needs the overlay.
func (s *Service) call(ctx context.Context, op string, f func(context.Context) error) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	if err := s.node.AdmitJoined(ctx); err != nil {
		return &overlay.OpError{Op: op, Err: overlay.Indeterminate(err)}
	}
	defer s.node.Calls.End(s.node.Calls.Begin())
	return s.callError(op, f(ctx))
}

// callError converts an error to that of the API.
func (s *Service) callError(op string, err error) error {
	switch {
	case err == nil, err == routing.ErrNotFound:
		return err
	case errors.Is(err, ErrStopped):
		err = overlay.Indeterminate(s.node.StopError())
	case errors.Is(err, ErrNoRoom):
		err = fmt.Errorf("%w: %w", overlay.ErrLimit, err)
	}
	if errors.Is(err, ErrFewRoots) {
		err = overlay.Indeterminate(err)
	}
	return &overlay.OpError{Op: op, Err: err}
}
