package values

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Errors returned by reads and writes, in addition to the errors of the roots and of the context.
var (
	ErrOutdated = fmt.Errorf("%w: a better value is already stored", overlay.ErrInvalid)
	ErrStopped  = errors.New("value service stopped")
	// ErrFewRoots means that the result is unknown. A write may still take effect.
	ErrFewRoots = errors.New("too few roots replied")
)

var errUnsure = fmt.Errorf("%w with certainty", ErrFewRoots)

// put sends a value to all roots of key, and returns once enough of them have stored it. It
// returns ErrOutdated if a root has a better value. ctx must have a deadline.
func (s *Service) put(ctx context.Context, key string, value []byte) error {
	ahead, err := s.putVersion(ctx, key, Value{Bytes: value, Version: nextVersion(s.Local(key).Version)})
	if err != nil || ahead == 0 {
		return err
	}
	// An earlier writer's clock was ahead. Any version above this second one is from a concurrent put,
	// which may count as the later one.
	_, err = s.putVersion(ctx, key, Value{Bytes: value, Version: nextVersion(ahead)})
	return err
}

var errKeptValue = fmt.Errorf("%w: a root keeps its value of equal rank", ErrFewRoots)

// putVersion sends v to all roots, and waits until enough of them have v or a later value of equal
// rank. It returns the highest version of such a value, or 0.
func (s *Service) putVersion(ctx context.Context, key string, v Value) (ahead uint64, _ error) {
	var errs []error
	replies := s.queryRoots(ctx, &wire.ValueRequest{Key: []byte(key), Value: v.Bytes, Version: v.Version})
	stored, roots := 0, cap(replies)
	for range roots {
		select {
		case r := <-replies:
			switch {
			case r.err != nil:
				errs = append(errs, r.err)
			case len(r.Bytes) == 0:
				stored++
			case s.validator.Validate(key, r.Bytes) != nil:
				errs = append(errs, fmt.Errorf("%w: a root keeps an invalid value", ErrFewRoots))
			case s.store.rank(key, v.Bytes, r.Bytes) < 0:
				return 0, ErrOutdated
			case s.store.better(key, r.Value, v):
				ahead = max(ahead, r.Version)
				stored++
			default:
				errs = append(errs, errKeptValue)
			}
		case <-ctx.Done():
			return 0, errors.Join(append(errs, ctx.Err())...)
		case <-s.group.Done():
			return 0, ErrStopped
		}
		if stored == s.node.Acks {
			return ahead, nil
		}
	}
	return 0, fmt.Errorf("only %d of %d roots stored the value: %w", stored, roots, errors.Join(errs...))
}

// search queries the roots of key, and calls yield with each value that beats best and all earlier
// replies. best may be empty. ctx must have a deadline.
//
// search ends when it has a value and a quorum of the roots has replied, or when yield returns
// false. It returns routing.ErrNotFound if a quorum is sure that there is no value. A quorum is a
// majority that includes a root that has acknowledged any given put. If wanted is
// larger, search waits a while for that many replies.
func (s *Service) search(ctx context.Context, key string, wanted int, best Value, yield func([]byte) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	quorum := max(s.node.Roots/2+1, s.node.ReadQuorum())
	replies, err := s.read(ctx, key, quorum, wanted, func(v Value) (found bool, err error) {
		if ctx.Err() == nil && s.store.Better(key, v, best) {
			changed := !bytes.Equal(v.Bytes, best.Bytes)
			best = v
			if changed && !yield(best.Bytes) {
				cancel()
			}
		}
		return len(best.Bytes) > 0, nil
	})
	switch {
	case errors.Is(err, ErrStopped):
		return err
	case len(best.Bytes) > 0:
		s.readRepair(key, best, replies)
		return nil
	case err != nil:
		return err
	}
	return routing.ErrNotFound
}

// lastRootsTimeout is how long a read that has found nothing at a quorum of the roots waits for the
// others. One of them may have the only surviving copy.
const lastRootsTimeout = 3 * time.Second

// read queries the roots of key and passes each reply to add, which reports whether a value has
// been found so far. read returns the replies that add has accepted. The error is nil if a quorum
// has replied and either a value was found, or a quorum is sure that there is none.
func (s *Service) read(ctx context.Context, key string, quorum, wanted int, add func(Value) (found bool, err error)) (replies []rootReply, _ error) {
	// A node that has just lost its neighbors refuses its own queries, which would then time out.
	if len(s.Local(key).Bytes) == 0 && s.node.P2P.Doubt(absence.Query{Stored: storage}) == absence.Isolated {
		if found, _ := add(Value{}); !found {
			return nil, overlay.DoubtError(errUnsure, absence.Isolated, absence.None)
		}
	}
	pending := s.queryRoots(ctx, &wire.ValueRequest{Key: []byte(key)})
	errs, sure, found := []error{ErrFewRoots}, 0, false
	var timeout <-chan time.Time
collect:
	for i := 0; i < cap(pending) && !(found && sure >= max(quorum, wanted)); i++ {
		select {
		case r := <-pending:
			if r.err == nil {
				found, r.err = add(r.Value)
			}
			if r.err != nil {
				errs = append(errs, r.err)
				continue
			}
			replies = append(replies, r)
			if r.doubt == absence.None {
				sure++
			}
			if len(replies) == quorum {
				timeout = time.After(lastRootsTimeout)
			}
		case <-timeout:
			break collect
		case <-ctx.Done():
			errs = append(errs, ctx.Err())
			break collect
		case <-s.group.Done():
			return nil, ErrStopped
		}
	}
	switch {
	case len(replies) < quorum:
		return replies, errors.Join(errs...)
	case !found:
		return replies, s.checkMiss(replies, quorum-sure)
	}
	return replies, nil
}

// checkMiss returns nil if replies without a value show that there is none. lacking is the number
// of replies without a doubt that a quorum still needs.
func (s *Service) checkMiss(replies []rootReply, lacking int) error {
	own, root := s.node.P2P.Doubt(absence.Query{Requester: true, Stored: storage}), absence.None
	if own == absence.None && lacking <= 0 {
		return nil
	}
	for _, r := range replies {
		root = cmp.Or(root, r.doubt)
	}
	return overlay.DoubtError(errUnsure, own, root)
}

// A rootReply is the result of querying one root.
type rootReply struct {
	Value                // empty if the root has no value, or the same value as the request
	doubt  absence.Doubt // why a value may exist that the root does not have
	salted idspace.ID    // the salted key that the query was routed to
	err    error
}

// queryRoots sends a request to all roots of its key concurrently. The returned channel has one
// buffer slot per root. The queries run until ctx's deadline even if ctx is canceled, so that a
// write still reaches all roots after a quorum has replied.
func (s *Service) queryRoots(ctx context.Context, request *wire.ValueRequest) <-chan rootReply {
	keys := s.salted(string(request.Key))
	replies := make(chan rootReply, len(keys))
	if ctx.Err() != nil {
		return replies
	}
	deadline, _ := ctx.Deadline()
	for _, salted := range keys {
		s.group.Go(func() {
			ctx, cancel := job.WithCancelOf(context.WithoutCancel(ctx), s.group.Context())
			defer cancel()
			ctx, cancel = context.WithDeadline(ctx, deadline)
			defer cancel()
			m, err := s.queryRoot(ctx, salted, request)
			r := rootReply{salted: salted, err: err}
			if err == nil {
				r.Value = valueOf(m)
			}
			if err == nil && m.Unsure {
				r.doubt = cmp.Or(absence.Doubt(m.Doubt), absence.InTransit)
			}
			replies <- r
		})
	}
	return replies
}

// queryRoot sends a request to one root. It retries while the root is leaving or overloaded.
func (s *Service) queryRoot(ctx context.Context, salted idspace.ID, request *wire.ValueRequest) (*wire.ValueReply, error) {
	backoff := job.Backoff{Min: 25 * time.Millisecond, Max: 400 * time.Millisecond}
	for {
		m, err := s.askRoot(ctx, salted, request)
		temporary := isRemote(err, errLeaving) || isRemote(err, errNoPage) || errors.Is(err, overlay.ErrBusy)
		if !temporary || !job.Sleep(ctx, job.Jitter(backoff.Next())) {
			return m, err
		}
	}
}

// readRepair sends best, in the background, to the roots that replied with another value, a lower
// version or no value.
func (s *Service) readRepair(key string, best Value, replies []rootReply) {
	for _, r := range replies {
		if !bytes.Equal(r.Bytes, best.Bytes) || r.Version < best.Version {
			s.group.Go(func() {
				ctx, cancel := context.WithTimeout(s.group.Context(), sendTimeout)
				defer cancel()
				_, _ = s.askRoot(ctx, r.salted, copyRequest(key, best)) // The value's holders retry.
			})
		}
	}
}
