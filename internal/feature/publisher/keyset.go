package publisher

import (
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A keySet is a set of objects that stores only a GUID for each, because there may be millions. The
// zero value is empty. Invariant: no bucket is empty.
type keySet map[bucket]map[idspace.ID]struct{}

// A bucket identifies the objects that belong in the same batches.
type bucket struct {
	app   string
	digit byte
}

func bucketOf(key pointers.Key) bucket { return bucket{key.App, foreach.Digit(key.GUID)} }

func (s *keySet) add(key pointers.Key) {
	if *s == nil {
		*s = keySet{}
	}
	b := bucketOf(key)
	if (*s)[b] == nil {
		(*s)[b] = map[idspace.ID]struct{}{}
	}
	(*s)[b][key.GUID] = struct{}{}
}

func (s keySet) has(key pointers.Key) bool {
	_, ok := s[bucketOf(key)][key.GUID]
	return ok
}

func (s keySet) remove(key pointers.Key) {
	b := bucketOf(key)
	delete(s[b], key.GUID)
	if len(s[b]) == 0 {
		delete(s, b)
	}
}

// all iterates over the objects, bucket by bucket. They may be removed meanwhile.
func (s keySet) all(yield func(pointers.Key) bool) {
	for b, guids := range s { // unordered: a random order spreads the load over the overlay
		for g := range guids { // unordered: as above
			if !yield(pointers.Key{GUID: g, App: b.app}) {
				return
			}
		}
	}
}
