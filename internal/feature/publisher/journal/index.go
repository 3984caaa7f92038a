package journal

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// An index caches the state of every record, in about 30 bytes each. It avoids datastore lookups,
// which can be expensive: for a missing key, LevelDB copies the value of the next key, however
// large.
type index struct {
	states    map[string]map[idspace.ID]State // by application
	uncertain map[pointers.Key]bool           // records whose last write failed; their state must be read from the datastore
}

func newIndex() index {
	return index{map[string]map[idspace.ID]State{}, map[pointers.Key]bool{}}
}

func (x index) state(key pointers.Key) (s State, certain bool) {
	return x.states[key.App][key.GUID], !x.uncertain[key]
}

func (x index) set(key pointers.Key, s State) {
	delete(x.uncertain, key)
	of := x.states[key.App]
	switch {
	case s == None:
		if delete(of, key.GUID); len(of) == 0 {
			delete(x.states, key.App) // A map never shrinks.
		}
		return
	case of == nil:
		of = map[idspace.ID]State{}
		x.states[key.App] = of
	}
	of[key.GUID] = s
}
