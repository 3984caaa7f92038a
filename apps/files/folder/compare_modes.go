package folder

import (
	"io/fs"
	"path"
)

// A modePlanner adds to a plan how the modes of existing paths change.
type modePlanner struct {
	*permissions
	guard  *guard
	update bool // Options.Update
}

// fixedMode returns the mode for o, which has the content of e. Without [Options.Perms], a hint
// applies only if o has more readers than its source, so that a copy can be group-writable.
func (m *modePlanner) fixedMode(o *occupant, e *Entry) fs.FileMode {
	if !hasExecutableBit {
		return o.mode
	}
	mode := o.mode
	if e.Kind == File {
		mode = withExecutable(mode, e.Executable)
	}
	mask := m.hints.Mask(e.Path)
	hasMoreReaders := mode&mask&e.access() != 0
	hintApplies := m.enforce || mode != o.mode || hasMoreReaders
	if hintApplies && !(m.plan.occupied && m.hints.Disputed(e.Path)) {
		mode &^= mask
	}
	if m.enforce {
		mode |= m.grantable(e, ^mode) &^ m.readOnlyMask(e, mode)
		if e.Kind == File { // The special bits of a directory grant no privileges.
			mode &^= fs.ModeSetuid | fs.ModeSetgid
		}
	}
	return mode
}

// grantable returns those of the lacking permissions that [Options.Perms] gives to e.
func (m *modePlanner) grantable(e *Entry, lacking fs.FileMode) fs.FileMode {
	perm := lacking & m.granted(e, m.mask(e.Path))
	if perm != 0 && e.Kind == Dir && m.guard.protects(m.tree.osPath(e.Path)) != "" {
		return 0
	}
	return perm
}

// planMode plans the mode of o, which has the content of e.
func (m *modePlanner) planMode(o *occupant, e *Entry) {
	mode := m.fixedMode(o, e)
	if mode != o.mode {
		m.plan.chmods = append(m.plan.chmods, modeChange{o.path, o.mode, mode})
	}
	m.noteStricter(e, mode)
	if hasExecutableBit && mode&m.hints.Mask(e.Path)&e.access() != 0 {
		m.plan.disputed = append(m.plan.disputed, path.Clean(e.Path))
	}
}

func (m *modePlanner) noteStricter(e *Entry, mode fs.FileMode) {
	if lacking := e.access() &^ mode; lacking != 0 && m.grantable(e, lacking) != 0 {
		m.report.Stricter = append(m.report.Stricter, path.Clean(e.Path))
	}
}

// planTopMode treats the target like any other directory, unless it has other uses.
func (m *modePlanner) planTopMode(o *occupant, hasOtherContent bool) {
	top := &Entry{Kind: Dir}
	switch mode := m.fixedMode(o, top); {
	case !hasOtherContent && o.mode&fs.ModeSticky == 0 && o.owner.isUser():
		m.planMode(o, top)
		if o.mode&^mode&dirAccess != 0 {
			m.plan.private = true
			delete(m.withheld, "")
		}
	case o.mode&^mode&dirAccess != 0:
		m.report.warn("the folder is private at its source, but %s has other content or users, so it keeps its mode, and only the new entries are private", m.tree.root.Name())
	case mode&^o.mode != 0:
		m.report.warn("%s is stricter than its source, but keeps its mode, because it has other content or users; chmod changes it", m.tree.root.Name())
	case m.update:
		m.noteStricter(top, mode)
	}
}

// planInheritedModes notes the modes that new files take over from old ones.
func (m *modePlanner) planInheritedModes() {
	for s := range m.plan.steps() {
		o := m.plan.predecessor(s.Entry)
		if !hasExecutableBit || s.Kind != File || o == nil {
			continue
		}
		perm := m.ofFile(s.Entry)
		m.noteStricter(s.Entry, perm)
		if o.path == s.Path && perm != o.mode.Perm() {
			m.plan.newModes = append(m.plan.newModes, modeChange{o.path, o.mode, perm})
		}
	}
}
