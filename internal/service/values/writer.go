package values

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// writers tracks this node's updates to merged values. Each update is sent merged with all earlier
// updates of the same writer, so one counter in the vector clock covers them all.
type writers struct {
	mu    sync.Mutex
	byKey *lru.Cache[string, *writer]
}

// A writer is this node's state for updating one merged value.
type writer struct {
	id        uint64            // random; changes after a restart
	count     uint64            // counter of the latest update
	calls     int               // updates in flight
	seen      *wire.MergedValue // everything this node has seen, including its own updates
	confirmed *wire.MergedValue // everything that roots have confirmed
	// indeterminate means that a failed update may have reached some roots. The update cannot be
	// dropped from seen, because the clock of a later update would claim to include it.
	indeterminate bool
}

// maxWriters is the number of values for which writer state is kept. After eviction, the node
// updates the value under a new writer ID.
const maxWriters = 1024

func newWriters() writers {
	byKey, err := lru.New[string, *writer](maxWriters)
	if err != nil {
		panic(err) // maxWriters is positive
	}
	return writers{byKey: byKey}
}

// write merges delta into this node's view of a value, and returns the writer and the new view. A
// nil delta returns the view unchanged.
func (w *writers) write(m Merges, app, key string, delta []byte) (*writer, *wire.MergedValue, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	by, known := w.byKey.Get(key)
	if !known {
		by = &writer{id: rand.Uint64(), seen: &wire.MergedValue{App: app}, confirmed: &wire.MergedValue{App: app}}
	}
	if delta == nil {
		return by, by.seen, nil
	}
	w.byKey.Add(key, by)
	both, err := m.Add(by.seen, bytes.Clone(delta), &wire.Clock{Writer: by.id, Count: by.count + 1})
	if err == nil {
		by.seen = both
		by.count++
		by.calls++
	}
	return by, both, err
}

// finish records the result of an update. confirmed is the value that the roots returned.
func (w *writers) finish(m Merges, key string, by *writer, confirmed *wire.MergedValue, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	by.calls--
	switch {
	case err == nil:
		err = errors.Join(join(m, &by.confirmed, confirmed), join(m, &by.seen, confirmed))
		by.indeterminate = by.indeterminate && !Covers(confirmed.Clocks, by.seen.Clocks)
	case errors.Is(err, ErrNoRoom) && !errors.Is(err, errPartial) && by.calls == 0 && !by.indeterminate:
		by.seen = by.confirmed // Roll back, so that later updates do not carry the rejected one.
		return
	case !errors.Is(err, ErrNoRoom):
		by.indeterminate = true
		return
	}
	if err != nil {
		w.byKey.Remove(key) // The next update uses a new writer ID.
	}
}

// join merges more into *to.
func join(m Merges, to **wire.MergedValue, more *wire.MergedValue) error {
	if len((*to).Clocks) == 0 {
		*to = more
		return nil
	}
	both, err := m.Merge(wire.Pack(*to), wire.Pack(more))
	if err != nil {
		return err
	}
	*to, err = wire.Unpack(both, new(wire.MergedValue))
	return err
}

// errPartial reports that some roots accepted an update, but fewer than the quorum.
var errPartial = errors.New("accepted by some roots only")

// ErrFewRoots reports that too few roots replied in time. The update may still take effect.
var ErrFewRoots = errors.New("too few roots replied")

// Merge applies delta to the merged value of key, and returns the merge of the values of quorum
// roots. A nil delta only reads. Merge polls the roots until the result covers the vector clock
// after.
func (s *Service) Merge(ctx context.Context, app, key string, delta []byte, after []*wire.Clock, quorum int) (*wire.MergedValue, error) {
	m, name := s.Validator[MergeSpace].(Merges), MergeKey(app, key)
	by, sent, err := s.writers.write(m, app, name, delta)
	if err != nil {
		return nil, err
	}
	all, err := s.mergeWithRoots(ctx, m, name, sent, quorum)
	if delta != nil {
		s.writers.finish(m, name, by, all, err)
	} else if errors.Is(err, ErrNoRoom) {
		// An earlier failed update does not fit, so read without sending it.
		sent = &wire.MergedValue{App: app}
		all, err = s.mergeWithRoots(ctx, m, name, sent, quorum)
	}
	for err == nil && !Covers(all.Clocks, after) {
		if !job.Sleep(ctx, 200*time.Millisecond) {
			return nil, fmt.Errorf("%w: their value is older than the token", ErrFewRoots)
		}
		all, err = s.mergeWithRoots(ctx, m, name, all, quorum)
	}
	return all, err
}

// mergeWithRoots sends mine to the roots, and returns it merged with the first quorum replies.
func (s *Service) mergeWithRoots(ctx context.Context, m Merges, key string, mine *wire.MergedValue, quorum int) (*wire.MergedValue, error) {
	sent := Value{Put: time.Now()}
	if len(mine.Clocks) > 0 {
		sent.Bytes = wire.Pack(mine)
	}
	var answered []rootReply
	var errs []error
	all, answers := sent, s.queryRoots(ctx, key, sent)
	for range cap(answers) {
		select {
		case a := <-answers:
			if a.err == nil && len(a.Bytes) == 0 {
				a.Bytes = sent.Bytes // An empty reply means that the root's value equals the one sent.
			}
			if a.err == nil && len(a.Bytes) > 0 {
				all.Bytes, a.err = m.Merge(all.Bytes, a.Bytes)
			}
			if a.err != nil {
				errs = append(errs, a.err)
				continue
			}
			answered = append(answered, a)
		case <-ctx.Done():
			return nil, errors.Join(append(errs, ErrFewRoots, ctx.Err())...)
		case <-s.group.Done():
			return nil, context.Canceled
		}
		if len(answered) == quorum {
			if len(all.Bytes) == 0 {
				return mine, nil
			}
			s.readRepair(key, all, answered)
			return wire.Unpack(all.Bytes, new(wire.MergedValue))
		}
	}
	for _, err := range errs {
		if strings.Contains(err.Error(), ErrNoRoom.Error()) { // A remote error arrives as text.
			if len(answered) > 0 {
				return nil, fmt.Errorf("%w; %w", ErrNoRoom, errPartial)
			}
			return nil, ErrNoRoom
		}
	}
	return nil, errors.Join(append(errs, ErrFewRoots)...)
}
