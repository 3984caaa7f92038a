package folder

import (
	"fmt"
	"path"
	"time"
)

// A metadataWriter changes the modes and times of existing paths, and keeps their stamps valid.
type metadataWriter struct {
	tree      *tree
	selection *selection
	readOnly  *readOnlyDirs
	stamps    *stampSet
	report    *reporter
}

// tightenModes removes permissions as planned. A directory that stays open would expose the files
// to come, so that is a fatal error.
func (w *metadataWriter) tightenModes(chmods []modeChange) error {
	for _, m := range chmods {
		err := w.changeMode(modeChange{m.path, m.from, m.from & m.to})
		if err != nil && m.to.IsDir() {
			return fmt.Errorf("cannot make %q private: %w", path.Clean(m.path), err)
		}
		if err := w.report.skip(m.path, err); err != nil {
			return err
		}
	}
	return nil
}

// loosenModes adds permissions as planned. It comes last, so as not to expose the old version.
func (w *metadataWriter) loosenModes(chmods []modeChange) error {
	for _, m := range chmods {
		if err := w.report.skip(m.path, w.changeMode(modeChange{m.path, m.from & m.to, m.to})); err != nil {
			return err
		}
	}
	return nil
}

func (w *metadataWriter) changeMode(m modeChange) error {
	if m.from == m.to {
		return nil
	}
	if m.to.IsDir() && w.readOnly.byPath[m.path] == unlocked {
		m.to |= ownerWrite
	}
	testHookStep()
	return w.restamp(m.path, func() error { return w.tree.setMode(m.path, m.to) })
}

// restoreTimes sets the modification times of all files and directories.
func (w *metadataWriter) restoreTimes(hints *Hints) error {
	failed := make(map[string]bool)
	for _, f := range w.report.Failed {
		failed[f.Path] = true
	}
	for _, p := range hints.Paths() {
		want, ok := hints.ModTime(p)
		if !ok {
			w.report.warn("no server provides modification times; the source must share the folder again")
			return nil
		}
		if topMatch(p, w.selection.excludes) != "" {
			continue
		}
		o, err := w.tree.examine(path.Clean(p))
		if failed[p] || err != nil || o.modTime.Equal(want) || !o.ownsTimes() {
			continue
		}
		err = w.restamp(o.path, func() error { return w.tree.root.Chtimes(o.path, time.Time{}, want) })
		if err := w.report.skip(o.path, err); err != nil {
			return err
		}
	}
	return nil
}

// restamp calls change, which alters the mode or the times of p, and renews the stamp that p had.
func (w *metadataWriter) restamp(p string, change func() error) error {
	e := w.selection.entryAt(p)
	if o, err := w.tree.examine(p); e != nil && err == nil && w.stamps.confirm(o, e) {
		defer w.stamps.stampWritten(e)
	}
	return change()
}
