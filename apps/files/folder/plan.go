package folder

import (
	"iter"
	"maps"
	"path"
	"slices"
)

// A blob is the content of one or more missing files.
type blob struct {
	entries []*Entry
	source  *occupant // a local file with this content, or nil
	moved   bool      // source is to be deleted, so the blob is staged as a hard link to it
	staged  bool      // it is complete in the staging directory
	ended   bool      // it has been committed, or has failed

	allocated int64 // the bytes that an earlier run has staged
}

// resumesFrom reports whether the staged file o is complete, or a download can continue it.
func (b *blob) resumesFrom(o *occupant) bool {
	return b.staged || (b.source == nil && o.mode&ownerWrite != 0)
}

// A plan is the difference between a directory and a manifest.
type plan struct {
	blobs     []*blob // in canonical order
	bySum     map[[32]byte]*blob
	others    []*Entry             // missing empty files, directories and links
	replace   map[string]*occupant // what gives way to an entry
	deletions []*occupant          // each directory after its content
	chmods    []modeChange         // of what stays
	newModes  []modeChange         // of the files that are replaced
	disputed  []string             // what keeps its mode only because the servers disagree
	debris    []string             // temporary files of a killed process
	bases     basisIndex
	respelled map[string]string // for new paths, the outgoing name that differs only in case
	older     []Entry           // the entries of earlier versions that must stay on record
	found     []*Entry          // the entries that the user has put in place, or may have
	held      Amount            // the existing files and links at the paths of this version or an earlier one
	conflicts ConflictError
	occupied  bool // the directory holds a part of this version or of an earlier one
	mixed     bool // it may also hold other downloaded folders
	private   bool // not everybody may read some missing file
	deferred  bool // files stay staged until Target.Finish
}

func newPlan() *plan {
	return &plan{
		bySum:     make(map[[32]byte]*blob),
		replace:   make(map[string]*occupant),
		respelled: make(map[string]string),
	}
}

// A step creates one missing entry.
type step struct {
	*Entry
	blob  *blob // nil if the entry has no data
	index int   // in blob.entries
}

// creationOrder has links last, so that their targets exist.
var creationOrder = []Kind{Dir, File, Link}

// steps yields the files with data, and then otherSteps.
func (p *plan) steps() iter.Seq[step] {
	return func(yield func(step) bool) {
		for _, b := range p.blobs {
			for i, e := range slices.Backward(b.entries) { // A later run can resume from the first.
				if !yield(step{e, b, i}) {
					return
				}
			}
		}
		p.otherSteps(yield)
	}
}

// otherSteps yields the entries without data.
func (p *plan) otherSteps(yield func(step) bool) {
	for _, kind := range creationOrder {
		for _, e := range p.others {
			if e.Kind == kind && !yield(step{Entry: e}) {
				return
			}
		}
	}
}

// outgoing returns what the plan deletes or replaces, in canonical order.
func (p *plan) outgoing() []*occupant {
	all := slices.AppendSeq(slices.Clone(p.deletions), maps.Values(p.replace))
	slices.SortFunc(all, func(a, b *occupant) int { return comparePaths(a.path, b.path) })
	return all
}

// changes lists the steps of the plan by path.
func (p *plan) changes() []Change {
	actions := make(map[string]Action)
	for _, o := range p.deletions {
		actions[o.path] = Delete
	}
	for e := range p.steps() {
		if actions[e.Path] == Delete {
			actions[e.Path] = Replace
		} else {
			actions[e.Path] = Add
		}
	}
	for name := range p.replace {
		actions[name] = Replace
	}
	for _, m := range p.chmods {
		actions[path.Clean(m.path)] = Chmod
	}
	for _, name := range p.conflicts.Paths {
		actions[name] = Conflict
	}
	modes := make(map[string]modeChange)
	for _, m := range slices.Concat(p.chmods, p.newModes) {
		modes[path.Clean(m.path)] = m
	}
	changes := make([]Change, 0, len(actions))
	for name, action := range actions {
		c := Change{Action: action, Path: name}
		if m, ok := modes[name]; ok {
			c.OldMode = octal(m.from)
			c.NewMode = octal(m.to)
		}
		changes = append(changes, c)
	}
	slices.SortFunc(changes, func(a, b Change) int { return comparePaths(a.Path, b.Path) })
	return changes
}

// predecessor returns the file whose permissions the new file e inherits, or nil.
func (p *plan) predecessor(e *Entry) *occupant {
	if o := p.replace[e.Path]; o != nil && o.mode.IsRegular() {
		return o
	}
	if b := p.bySum[e.SHA256]; b != nil && b.moved {
		return b.source
	}
	return nil
}

// respelledTop returns the new spelling at or above name, or name if there is none.
func (p *plan) respelledTop(name string) string {
	for top := name; top != ""; top, _ = split(top) {
		if p.respelled[top] != "" {
			return top
		}
	}
	return name
}

// forgetGone takes what has been deleted or replaced off the record. If it reappears, it is the
// user's.
func (p *plan) forgetGone(selected *selection) {
	deleted := make(map[string]bool)
	for _, o := range p.deletions {
		deleted[o.path] = o.gone
	}
	isGone := func(path string) bool {
		o := p.replace[path]
		return deleted[path] || (o != nil && o.gone)
	}
	p.older = slices.DeleteFunc(p.older, func(e Entry) bool {
		if now := selected.entryAt(e.Path); e.Kind == Dir && now != nil && now.Kind == Dir { // See recordExcluded.
			return false
		}
		return topMatch(e.Path, isGone) != ""
	})
}
