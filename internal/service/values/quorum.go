package values

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Errors returned by Put and Search, in addition to the errors of the roots and of the context.
var (
	ErrOutdated = errors.New("a better value is already stored")
	ErrNotFound = errors.New("no value for the key")
	ErrStopped  = errors.New("value service stopped")
)

// Put sends a value to all roots of key, and returns once acks of them have stored it. It returns
// ErrOutdated if a root has a better value. ctx must have a deadline.
func (s *Service) Put(ctx context.Context, key string, value []byte, acks int) error {
	var errs []error
	replies := s.queryRoots(ctx, key, Value{Bytes: value, Put: time.Now()})
	stored, roots := 0, cap(replies)
	for range roots {
		select {
		case r := <-replies:
			if r.err == nil && s.Store.Better(key, r.Bytes, value) {
				return ErrOutdated
			}
			errs = append(errs, r.err)
			if r.err == nil {
				stored++
			}
		case <-ctx.Done():
			return errors.Join(append(errs, ctx.Err())...)
		case <-s.group.Done():
			return ErrStopped
		}
		if stored == acks {
			return nil
		}
	}
	return fmt.Errorf("only %d of %d roots stored the value: %w", stored, roots, errors.Join(errs...))
}

// Search queries the roots of key, and calls yield with each value that beats best and all earlier
// replies. best may be empty. ctx must have a deadline.
//
// Search ends when it has a value and a majority of the roots has replied, or when yield returns
// false. It returns ErrNotFound if a majority has replied and there is no value.
func (s *Service) Search(ctx context.Context, key string, best Value, yield func([]byte) bool) error {
	var replies []rootReply
	var errs []error
	pending := s.queryRoots(ctx, key, Value{})
	roots := cap(pending)
collect:
	for i := 0; i < roots && (len(best.Bytes) == 0 || len(replies) <= roots/2); i++ {
		select {
		case r := <-pending:
			if r.err != nil {
				errs = append(errs, r.err)
				continue
			}
			replies = append(replies, r)
			if s.Store.Better(key, r.Bytes, best.Bytes) {
				best = r.Value
				if !yield(best.Bytes) {
					return nil
				}
			}
		case <-ctx.Done():
			errs = append(errs, ctx.Err())
			break collect
		case <-s.group.Done():
			return ErrStopped
		}
	}
	switch {
	case len(best.Bytes) > 0:
		s.readRepair(key, best, replies)
		return nil
	case len(replies) > roots/2:
		return ErrNotFound
	}
	return errors.Join(errs...)
}

// A rootReply is the result of querying one root.
type rootReply struct {
	Value             // empty if the root has no value, or the same value as the request
	salted idspace.ID // the salted key that the query was routed to
	err    error
}

// queryRoots queries all roots of key concurrently. If v is not empty, the roots also store it. The
// returned channel has one buffer slot per root. The queries run until ctx's deadline even if ctx
// is canceled, so that a write still reaches all roots after a quorum has replied.
func (s *Service) queryRoots(ctx context.Context, key string, v Value) <-chan rootReply {
	request, keys := requestOf(key, v), s.node.Salted(key)
	replies := make(chan rootReply, len(keys))
	deadline, _ := ctx.Deadline()
	for _, salted := range keys {
		s.group.Go(func() {
			ctx, cancel := context.WithDeadline(s.group.Context(), deadline)
			defer cancel()
			m, err := s.node.QueryRoot(ctx, salted, request)
			r := rootReply{salted: salted, err: err}
			if err == nil {
				r.Value = Value{Bytes: m.Value, Put: time.Now().Add(-time.Duration(m.AgeS) * time.Second)}
			}
			replies <- r
		})
	}
	return replies
}

// readRepair sends best, in the background, to the roots that replied with another value or none.
func (s *Service) readRepair(key string, best Value, replies []rootReply) {
	for _, r := range replies {
		if !bytes.Equal(r.Bytes, best.Bytes) {
			s.group.Go(func() { s.sendToRoot(s.group.Context(), r.salted, key, best) })
		}
	}
}
