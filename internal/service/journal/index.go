package journal

import (
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// index has the state of each record in memory, in some 30 bytes. A lookup in the datastore is
// expensive: for a missing key, leveldb copies the value of the next key, whatever its size.
type index struct {
	states map[string]map[idspace.ID]State // by application
	unsure map[pointers.Key]bool           // a write has failed: only the datastore knows the state
}

func newIndex() index {
	return index{map[string]map[idspace.ID]State{}, map[pointers.Key]bool{}}
}

func (x index) state(key pointers.Key) (s State, sure bool) {
	return x.states[key.App][key.GUID], !x.unsure[key]
}

func (x index) set(key pointers.Key, s State) {
	delete(x.unsure, key)
	of := x.states[key.App]
	switch {
	case s == None:
		delete(of, key.GUID)
		return
	case of == nil:
		of = map[idspace.ID]State{}
		x.states[key.App] = of
	}
	of[key.GUID] = s
}
