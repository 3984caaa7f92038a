package content

import (
	"path/filepath"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// A fileID identifies an Item.
type fileID struct {
	name string
	guid tapestry.GUID
}

// A pathTree maps each directory to its entries, and each entry to the versions of the file there.
// A subdirectory is an entry without versions. All keys are whole paths, from localpath.Key.
type pathTree map[string]map[string][]fileID

func (t pathTree) add(f fileID) {
	added := []fileID{f}
	for key := localpath.Key(f.name); key != filepath.Dir(key); key, added = filepath.Dir(key), nil {
		dir := filepath.Dir(key)
		if t[dir] != nil {
			t[dir][key] = append(t[dir][key], added...)
			return
		}
		t[dir] = map[string][]fileID{key: added}
	}
}

// remove also removes the directories that become empty.
func (t pathTree) remove(f fileID) {
	for key := localpath.Key(f.name); t[filepath.Dir(key)] != nil; key = filepath.Dir(key) {
		entries := t[filepath.Dir(key)]
		entries[key] = slices.DeleteFunc(entries[key], func(other fileID) bool { return other == f })
		if len(entries[key]) == 0 && t[key] == nil {
			delete(entries, key)
		}
		if len(entries) > 0 {
			return
		}
		delete(t, filepath.Dir(key))
	}
}

// walk visits the files at and below each path.
func (t pathTree) walk(paths []string, visit func(fileID)) {
	var descend func(key string, versions []fileID)
	descend = func(key string, versions []fileID) {
		for _, f := range versions {
			visit(f)
		}
		for entry, versions := range t[key] { // unordered: the callers sort or count
			descend(entry, versions)
		}
	}
	for _, path := range paths {
		key := localpath.Key(path)
		descend(key, t[filepath.Dir(key)][key])
	}
}
