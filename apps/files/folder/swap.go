package folder

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"path"
	"slices"
)

// testHookExchange lets tests simulate a file system that cannot exchange names.
var testHookExchange = exchangeNames

// A swap is a replacement that involves a link or a directory, and so affects other paths.
//
// A rename cannot replace a directory with something else, or the reverse. The new entry is then
// built under a temporary name, and exchanged with the old one.
type swap struct {
	old     *occupant
	content []*occupant // of old, each directory after its own
	kind    Kind        // of the new entry
	steps   []step      // create that entry and its content
	detour  detour      // to the temporary name; zero if a rename suffices
}

func newSwap(old *occupant, kind Kind) *swap {
	w := &swap{old: old, kind: kind}
	if old.mode.IsDir() || kind == Dir {
		var unique [8]byte // An interrupted run may have left its own.
		rand.Read(unique[:])
		dir, _ := split(old.path)
		w.detour = detour{from: old.path, to: join(dir, siblingName(unique))}
	}
	return w
}

func (w *swap) outgoing() []*occupant { return append(slices.Clip(w.content), w.old) }

// findSwaps returns the swaps of the plan by path, without their content and steps.
func (p *plan) findSwaps(selected *selection) map[string]*swap {
	swaps := make(map[string]*swap)
	for name, o := range p.replace {
		switch e := selected.entryAt(name); {
		case o.gone: // It was in the way of a staging directory.
		case e == nil:
			swaps[name] = newSwap(o, Dir)
		case e.Kind != File || !o.mode.IsRegular():
			swaps[name] = newSwap(o, e.Kind)
		}
	}
	for _, o := range p.deletions {
		if e := selected.entryAt(o.path); e != nil {
			swaps[o.path] = newSwap(o, e.Kind)
		}
	}
	return swaps
}

// recordDetours adds what may be under the temporary names to the older entries. After a crash, the
// next update thus reuses and deletes it like any earlier version.
func (p *plan) recordDetours(swaps []*swap) {
	detours := make(map[string]detour)
	var entries []Entry
	for _, w := range swaps {
		if w.detour == (detour{}) {
			continue
		}
		detours[w.old.path] = w.detour
		entries = append(entries, Entry{Path: w.old.path, Kind: Dir})
		for _, s := range w.steps {
			entries = append(entries, *s.Entry)
		}
	}
	for _, some := range [][]Entry{p.older, entries} {
		for _, e := range some {
			if moved := enclosing(detours, e.Path).apply(e.Path); moved != e.Path {
				e.Path = moved
				p.older = append(p.older, e)
			}
		}
	}
}

// forgetDetours reverts recordDetours for the temporary names that are gone.
func (p *plan) forgetDetours(swaps []*swap, report *reporter) {
	gone := make(map[string]bool)
	for _, w := range swaps {
		gone[w.detour.to] = w.old.gone && !report.failed
	}
	p.older = slices.DeleteFunc(p.older, func(e Entry) bool { return enclosing(gone, e.Path) })
}

// swap carries out w. The old entry stays unless the new one is complete.
func (sw *switcher) swap(w *swap) error {
	create := func() error { return sw.createAll(slices.Values(w.steps)) }
	remove := func() error { return sw.deleteAll(w.outgoing()) }
	if w.detour == (detour{}) {
		return create()
	}
	if err := sw.report.require(func() error { return sw.tree.cursor.divert(w.detour, create) }); err != nil {
		return err
	}
	if _, err := sw.tree.examine(w.detour.to); err != nil { // It is a link, and its failure has been reported.
		return nil
	}
	testHookStep()
	if err := sw.checkOutgoing(w); err != nil {
		return sw.report.skip(w.old.path, err)
	}
	if sw.tree.exchange(w.detour) == nil {
		return sw.tree.cursor.divert(w.detour, remove)
	}
	if err := remove(); err != nil {
		return err
	}
	dir, name, err := sw.tree.cursor.parent(w.old.path, nil)
	if err == nil {
		err = sw.takePlace(dir, w.old.path, func() error { return dir.Rename(path.Base(w.detour.to), name) })
	}
	return sw.report.skip(w.old.path, err)
}

// checkOutgoing returns a [*ConflictError] if w would take away more than was planned.
func (sw *switcher) checkOutgoing(w *swap) error {
	planned := make(map[string]bool)
	conflicts := new(ConflictError)
	for _, o := range w.outgoing() {
		planned[o.path] = true
		var names []string
		info, err := sw.tree.lstat(o.path)
		if err == nil && info.IsDir() {
			names, err = sw.tree.list(o.path)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case !o.expendable(info):
			conflicts.add(o.path, true)
		}
		for _, name := range names {
			if p := join(o.path, name); !planned[p] {
				conflicts.add(p, false)
			}
		}
	}
	return conflicts.orNil()
}

// exchange swaps the two ends of d atomically.
func (t *tree) exchange(d detour) error {
	parent, name := split(d.from)
	dir, err := t.openDir(parent)
	if err != nil {
		return err
	}
	defer dir.Close()
	return testHookExchange(dir, name, path.Base(d.to))
}
