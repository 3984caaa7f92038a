package blobs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"hash"
	"io"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/shastate"

	pool "github.com/libp2p/go-buffer-pool"
)

// PartSize is the size of the parts of a blob, in bytes. The last part may be smaller.
const PartSize = 1 << 20

// Parts returns how many parts a blob of some size has.
func Parts(size int64) int { return int((size + PartSize - 1) / PartSize) }

// State is the chaining value of SHA-256 (eight words) after the first bytes of a blob.
type State [sha256.Size]byte

// stateOf returns the state of a hash that has read whole parts.
func stateOf(h hash.Hash) State { return shastate.Of(h) }

// hashFrom returns a hash that is in state s after the given number of parts.
func hashFrom(s State, parts int) hash.Hash { return shastate.Resume(s, int64(parts)*PartSize) }

// States lists the state after each whole part of a blob. The list may still be growing.
type States struct {
	mu      sync.Mutex
	changed job.Broadcast
	list    []State
	err     error // cause no more follow
}

// NewStates returns an empty list.
func NewStates() *States { return &States{} }

func (s *States) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	s.changed.Notify()
}

// Add adds the next state.
func (s *States) Add(next State) { s.change(func() { s.list = append(s.list, next) }) }

// End marks the end of the list. Callers that wait for more states get the error.
func (s *States) End(cause error) { s.change(func() { s.err = cause }) }

// cut forgets all but the first states. Others may still read the old list.
func (s *States) cut(count int) {
	s.change(func() { s.list = slices.Clip(s.list[:min(count, len(s.list))]) })
}

// known returns the states that are known now.
func (s *States) known() []State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list
}

// Len returns how many states are known.
func (s *States) Len() int {
	return len(s.known())
}

// After waits for the state after the given number of parts, which is at least 1.
func (s *States) After(ctx context.Context, parts int) (State, error) {
	for {
		s.mu.Lock()
		list, err, changed := s.list, s.err, s.changed.Next()
		s.mu.Unlock()
		if parts <= len(list) {
			return list[parts-1], nil
		}
		if err != nil {
			return State{}, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return State{}, context.Cause(ctx)
		}
	}
}

// Leads reports whether data, as the given part of a blob, leads from one state of the list to
// the next or, if it is the last part, to the digest.
func (s *States) Leads(part int, data []byte, size int64, d Digest) bool {
	list := s.known()
	last := part+1 == Parts(size)
	if part > len(list) || (!last && part == len(list)) {
		return false
	}
	var before State
	if part > 0 {
		before = list[part-1]
	}
	h := hashFrom(before, part)
	h.Write(data)
	if last {
		return Digest(h.Sum(nil)) == d
	}
	return stateOf(h) == list[part]
}

// CommonPrefix returns the number of leading states that two lists share, given that they share
// the first from.
func (s *States) CommonPrefix(other *States, from int) int {
	ours, theirs := s.known(), other.known()
	for from < min(len(ours), len(theirs)) && ours[from] == theirs[from] {
		from++
	}
	return from
}

// ReadStates reads a whole blob and adds its states to an empty list. The error is ErrWrong if the
// bytes do not have the digest.
func ReadStates(s *States, blob io.Reader, d Digest) error {
	h, err := s.addFrom(blob)
	if err == nil && Digest(h.Sum(nil)) == d {
		return nil
	}
	err = cmp.Or(err, ErrWrong)
	s.End(err)
	return err
}

// addFrom hashes a blob from its start, and adds the state after each whole part.
func (s *States) addFrom(blob io.Reader) (hash.Hash, error) {
	h := sha256.New()
	buffer := pool.Get(32 << 10)
	defer pool.Put(buffer)
	for {
		n, err := io.CopyBuffer(h, io.LimitReader(blob, PartSize), buffer)
		if err != nil || n < PartSize {
			return h, err
		}
		s.Add(stateOf(h))
	}
}
