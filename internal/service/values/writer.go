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

// writers has what this node has written to merged values, with all that it has seen of them. An
// update always goes with those before it: so a clock can stand for all of them.
type writers struct {
	mu    sync.Mutex
	byKey *lru.Cache[string, *writer]
}

// writer writes to one value.
type writer struct {
	id    uint64            // random, new after a restart
	count uint64            // of its latest update
	calls int               // that are under way
	seen  *wire.MergedValue // with its updates
	kept  *wire.MergedValue // what roots had at last
	// unsure: an update may have arrived at some roots. The clock of a later one would stand for it.
	unsure bool
}

// maxWriters is how many values a node remembers that it has written to. If it writes to another
// one again, it does so as a new writer.
const maxWriters = 1024

func newWriters() writers {
	byKey, err := lru.New[string, *writer](maxWriters)
	if err != nil {
		panic(err) // maxWriters is positive
	}
	return writers{byKey: byKey}
}

// write adds an update to what this node has seen of a value, and returns that with the writer.
// Without an update it only returns what it has seen.
func (w *writers) write(m Merges, app, key string, delta []byte) (*writer, *wire.MergedValue, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	by, known := w.byKey.Get(key)
	if !known {
		by = &writer{id: rand.Uint64(), seen: &wire.MergedValue{App: app}, kept: &wire.MergedValue{App: app}}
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

// ended notes what has become of an update.
func (w *writers) ended(m Merges, key string, by *writer, kept *wire.MergedValue, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	by.calls--
	switch {
	case err == nil:
		err = errors.Join(join(m, &by.kept, kept), join(m, &by.seen, kept))
		by.unsure = by.unsure && !Covers(kept.Clocks, by.seen.Clocks)
	case errors.Is(err, ErrNoRoom) && !errors.Is(err, errPartly) && by.calls == 0 && !by.unsure:
		by.seen = by.kept // so that later updates do not carry this one along
		return
	case !errors.Is(err, ErrNoRoom):
		by.unsure = true
		return
	}
	if err != nil {
		w.byKey.Remove(key) // the next update comes from a new writer
	}
}

// join adds more to a value.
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

// errPartly says that some roots have taken an update, but too few.
var errPartly = errors.New("some roots have it")

// ErrFewRoots says that too few roots have answered in time. An update may arrive later.
var ErrFewRoots = errors.New("too few roots have it")

// Merge adds a change to the merged value of a key, if delta is not nil, and returns what so many
// roots have, this change included. The result has all that after names.
func (s *Service) Merge(ctx context.Context, app, key string, delta []byte, after []*wire.Clock, enough int) (*wire.MergedValue, error) {
	m, name := s.Validator[MergeSpace].(Merges), MergeKey(app, key)
	by, sent, err := s.writers.write(m, app, name, delta)
	if err != nil {
		return nil, err
	}
	all, err := s.mergeWithRoots(ctx, m, name, sent, enough)
	if delta != nil {
		s.writers.ended(m, name, by, all, err)
	} else if errors.Is(err, ErrNoRoom) { // an update that did not arrive is in the way
		sent = &wire.MergedValue{App: app}
		all, err = s.mergeWithRoots(ctx, m, name, sent, enough)
	}
	for err == nil && !Covers(all.Clocks, after) {
		if !job.Sleep(ctx, 200*time.Millisecond) {
			return nil, fmt.Errorf("%w: what they have is older than the token", ErrFewRoots)
		}
		all, err = s.mergeWithRoots(ctx, m, name, all, enough)
	}
	return all, err
}

// mergeWithRoots gives the roots what this node has, and returns that with what they have.
func (s *Service) mergeWithRoots(ctx context.Context, m Merges, key string, mine *wire.MergedValue, enough int) (*wire.MergedValue, error) {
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
				a.Bytes = sent.Bytes // it has the same now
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
		if len(answered) == enough {
			if len(all.Bytes) == 0 {
				return mine, nil
			}
			s.readRepair(key, all, answered)
			return wire.Unpack(all.Bytes, new(wire.MergedValue))
		}
	}
	for _, err := range errs {
		if strings.Contains(err.Error(), ErrNoRoom.Error()) { // so a root has said
			if len(answered) > 0 {
				return nil, fmt.Errorf("%w; %w", ErrNoRoom, errPartly)
			}
			return nil, ErrNoRoom
		}
	}
	return nil, errors.Join(append(errs, ErrFewRoots)...)
}
