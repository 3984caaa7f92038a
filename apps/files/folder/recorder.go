package folder

import (
	"bytes"
	"fmt"
	"slices"
)

// A recorder keeps the [Record] of a restore, and finds the history of the version in it.
type recorder struct {
	tree     *tree
	stamps   *stampSet
	report   *reporter
	version  Version
	update   bool // Options.Update
	required bool // the restore fails without a record

	record *Record // nil if none can be kept
}

// load reads the record of dir from the directory store.
func (rec *recorder) load(store, dir string) (err error) {
	rec.record, err = ReadRecord(store, dir)
	return rec.handle(err)
}

// handle returns an error of the record, or turns it into a warning.
func (rec *recorder) handle(err error) error {
	switch {
	case err == nil:
		return nil
	case rec.required:
		return fmt.Errorf("cannot keep the record of %s: %w", rec.tree.root.Name(), err)
	}
	rec.record = nil
	rec.report.warn("cannot keep the record of %s, which an update without --delete needs: %v", rec.tree.root.Name(), err)
	return nil
}

func (rec *recorder) save(p *plan, switching bool) error {
	if rec.record == nil {
		return nil
	}
	testHookStep()
	rec.record.Stamps = rec.stamps.encode()
	return rec.handle(rec.record.save(rec.version, p, switching))
}

// resumes reports whether the restore completes an interrupted switch to its version.
func (rec *recorder) resumes() bool {
	r := rec.record
	return rec.update && r != nil && r.Switching && bytes.Equal(r.Manifest, rec.version.Manifest)
}

// selectHistory returns the history of the selected entries, and apart from it that of the excluded
// paths. dropped reports that the record has more, which may belong to another folder.
func (rec *recorder) selectHistory(selected *selection) (h, excluded history, dropped bool) {
	r := rec.record
	if r == nil || r.Manifest == nil {
		return nil, nil, false
	}
	same := bytes.Equal(r.Manifest, rec.version.Manifest)
	resumes := rec.resumes()
	latest := r.written()
	h = latest
	for _, e := range r.older {
		if r.OneFolder || resumes || latest.hasPath(e.Path) {
			h = append(h, e)
		} else {
			dropped = true
		}
	}
	h.sort()
	h, excluded = h.without(selected.excludes)
	// An update says that the version belongs to a folder in the directory, but not to which.
	unambiguous := rec.update && !r.Mixed && !dropped
	sameFolder := same || unambiguous || h.resembles(selected.entries)
	if sameFolder || (rec.update && rec.overlapsOnly(h, selected.entries)) {
		return h, excluded, dropped
	}
	return nil, nil, true
}

// overlapsOnly reports whether entries have the path of a non-empty file of h, and none that exists
// but is not on record.
func (rec *recorder) overlapsOnly(h history, entries []*Entry) (overlaps bool) {
	found := rec.record.foundPaths()
	for _, e := range entries {
		former, wasDir := h.at(e.Path)
		overlaps = overlaps || slices.ContainsFunc(former, func(e Entry) bool { return e.hasData() })
		if len(former) > 0 || wasDir || found[e.Path] {
			continue
		}
		if _, err := rec.tree.examine(e.Path); err == nil {
			return false
		}
	}
	return overlaps
}
