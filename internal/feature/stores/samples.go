package stores

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A set has only GUIDs, from which no URL can be made. So a store also remembers the names of a few
// objects, for its check.

const (
	maxSamples    = 64 // of a store
	maxNewSamples = 32 // from one request
)

type sample struct {
	GUID idspace.ID `json:"guid"`
	Name string     `json:"name"`
}

// A Sampler selects from the objects of a request those with the lowest GUIDs. That is a uniform
// sample, and the same for the same list.
type Sampler struct{ lowest []sample }

// Add offers an object.
func (s *Sampler) Add(g idspace.ID, name string) {
	i, found := slices.BinarySearchFunc(s.lowest, g, func(o sample, g idspace.ID) int { return idspace.Compare(o.GUID, g) })
	if !found && i < maxNewSamples {
		s.lowest = slices.Insert(s.lowest[:min(len(s.lowest), maxNewSamples-1)], i, sample{g, name})
	}
}

// Remember gives the check of a store the sampled objects of a request that are now in its set.
func (s *Service) Remember(name string, from *Sampler) {
	if st, err := s.find(name); err == nil && st.set.samples.add(from.lowest) {
		st.monitor.wake.Notify()
	}
}

// samples holds the samples of one store. It is safe for concurrent use.
type samples struct {
	disk datastore.Datastore
	key  datastore.Key
	has  func(idspace.ID) bool // reports whether the store still announces an object

	mu    sync.Mutex
	state sampleState
	dirty bool
}

// sampleState is the persisted part of samples.
type sampleState struct {
	Queue  []sample `json:"queue"`           // in the order in which the check tries them
	Served sample   `json:"served,omitzero"` // the last one that the store has served
	URL    string   `json:"url,omitempty"`   // the store's URL at that time
}

// load reads the samples. If they are missing or damaged, the next announcement replaces them.
func (s *samples) load(ctx context.Context) {
	text, err := s.disk.Get(ctx, s.key)
	if err != nil || json.Unmarshal(text, &s.state) != nil {
		s.state = sampleState{}
	}
}

// save persists the samples if they have changed.
func (s *samples) save(ctx context.Context) {
	s.mu.Lock()
	if !s.dirty {
		s.mu.Unlock()
		return
	}
	text, _ := json.Marshal(s.state) // It has only strings.
	s.dirty = false
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	if s.disk.Put(ctx, s.key, text) != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.dirty = true
	}
}

// prune forgets the withdrawn objects. The caller must hold s.mu.
func (s *samples) prune() {
	s.state.Queue = slices.DeleteFunc(s.state.Queue, func(o sample) bool { return !s.has(o.GUID) })
	if !s.has(s.state.Served.GUID) {
		s.state.Served = sample{}
	}
}

// add puts new samples in front of the others, and reports whether they are the first.
func (s *samples) add(added []sample) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	added = slices.DeleteFunc(added, func(o sample) bool { return !s.has(o.GUID) })
	if len(added) == 0 {
		return false
	}
	s.prune()
	first = len(s.state.Queue) == 0
	older := slices.DeleteFunc(s.state.Queue, func(o sample) bool { return slices.Contains(added, o) })
	all := slices.Concat(added, older)
	s.state.Queue, s.dirty = all[:min(len(all), maxSamples)], true
	return first
}

// candidates returns the distinct samples in the order in which to try them. proven reports whether
// the store has served the first at storeURL.
func (s *samples) candidates(storeURL string) (all []sample, proven bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.prune()
	served := s.state.Served
	all = slices.DeleteFunc(slices.Clone(s.state.Queue), func(o sample) bool { return o == served })
	if served.Name == "" {
		return all, false
	}
	return slices.Insert(all, 0, served), s.state.URL == storeURL
}

// isProven reports whether the store has served a sample at storeURL.
func (s *samples) isProven(storeURL string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.URL == storeURL
}

// record notes whether the store has served a sample. One that it has not is tried last.
func (s *samples) record(o sample, storeURL string, served bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if served {
		s.dirty = s.dirty || s.state.Served != o || s.state.URL != storeURL
		s.state.Served, s.state.URL = o, storeURL
	} else if i := slices.Index(s.state.Queue, o); i >= 0 {
		s.state.Queue = append(slices.Delete(s.state.Queue, i, i+1), o)
	}
}
