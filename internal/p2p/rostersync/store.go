package rostersync

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A Store persists an encoded roster. Its String method says where.
type Store interface {
	fmt.Stringer
	// Load returns fs.ErrNotExist if nothing has been saved.
	Load() ([]byte, error)
	// Save replaces the roster atomically, and raises the format version of the node's state.
	Save([]byte) error
}

// IsLockedBy reports whether a store has a readable roster that the given key has locked.
func IsLockedBy(store Store, signer idspace.ID) bool {
	r, err := load(store)
	return err == nil && r.LockedBy() == signer
}

func load(store Store) (*roster.Roster, error) {
	empty := new(roster.Roster)
	if store == nil {
		return empty, nil
	}
	b, err := store.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return empty, nil
	}
	if err != nil {
		return nil, err
	}
	statements, err := decodeRoster(b)
	if err != nil {
		return nil, fmt.Errorf("%v is damaged (%w): copy it from another host, or delete it and start while other hosts run", store, err)
	}
	return empty.With(statements), nil
}

func decodeRoster(b []byte) (all []roster.Signed, _ error) {
	var envelopes [][]byte
	if err := json.Unmarshal(b, &envelopes); err != nil {
		return nil, err
	}
	for _, envelope := range envelopes {
		s, err := Verify(envelope)
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

// A saver writes the versions of a roster, and never an older over a newer one.
type saver struct {
	store   Store
	writing job.Mutex
	status  atomic.Pointer[saveStatus]
}

type saveStatus struct {
	saved *roster.Roster
	err   error // of the latest attempt
}

func newSaver(store Store, saved *roster.Roster) *saver {
	s := &saver{store: store, writing: job.NewMutex()}
	s.status.Store(&saveStatus{saved: saved})
	return s
}

func (s *saver) save(r *roster.Roster) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	saved := s.status.Load().saved
	if r.Len() <= saved.Len() {
		return nil
	}
	err := s.write(r)
	if err == nil {
		saved = r
	}
	s.status.Store(&saveStatus{saved, err})
	return err
}

func (s *saver) write(r *roster.Roster) error {
	if s.store == nil {
		return nil
	}
	b, err := json.MarshalIndent(Envelopes(r.All()), "", "")
	if err != nil {
		return err
	}
	return s.store.Save(b)
}
