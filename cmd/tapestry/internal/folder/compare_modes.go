package folder

import (
	"io/fs"
	"path"
	"slices"
)

// fixedMode returns the mode for o, which has the content of e. Without [Options.Perms], a hint
// applies only if o has more readers than its source, so that a copy can be group-writable.
func (c *comparison) fixedMode(o *occupant, e *Entry) fs.FileMode {
	if !hasExecutableBit {
		return o.mode
	}
	mode := o.mode
	if e.Kind == File {
		mode = withExecutable(mode, e.Executable)
	}
	mask := c.hints.Mask(e.Path)
	if (c.options.Perms || mode != o.mode || mode&mask&e.access() != 0) && !(c.occupied && c.hints.Disputed(e.Path)) {
		mode &^= mask
	}
	if c.options.Perms {
		mode |= c.grantable(e, ^mode) &^ c.readOnlyMask(e, mode)
		if e.Kind == File { // The special bits of a directory grant no privileges.
			mode &^= fs.ModeSetuid | fs.ModeSetgid
		}
	}
	return mode
}

// grantable returns those of the lacking permissions that [Options.Perms] gives to e.
func (c *comparison) grantable(e *Entry, lacking fs.FileMode) fs.FileMode {
	perm := lacking & c.granted(e, c.mask(e.Path))
	if perm != 0 && e.Kind == Dir && c.guard.protects(c.osPath(e.Path)) != "" {
		return 0
	}
	return perm
}

// planMode plans the mode of o, which has the content of e.
func (c *comparison) planMode(o *occupant, e *Entry) {
	mode := c.fixedMode(o, e)
	if mode != o.mode {
		c.chmods = append(c.chmods, modeChange{o.path, o.mode, mode})
	}
	c.noteStricter(e, mode)
	if hasExecutableBit && mode&c.hints.Mask(e.Path)&e.access() != 0 {
		c.disputed = append(c.disputed, path.Clean(e.Path))
	}
}

// withhold protects new content in the directory o, if that stays open to users whom some server
// keeps out.
func (c *comparison) withhold(o *occupant) {
	if search := o.mode & c.hints.Mask(o.path) & 0o011; search != 0 && c.hints.Disputed(o.path) {
		c.withheld[o.path] = search | search<<1 | search<<2
	}
}

func (c *comparison) noteStricter(e *Entry, mode fs.FileMode) {
	if lacking := e.access() &^ mode; lacking != 0 && c.grantable(e, lacking) != 0 {
		c.report.Stricter = append(c.report.Stricter, path.Clean(e.Path))
	}
}

// planTopMode treats the target like any other directory, unless it has other uses.
func (c *comparison) planTopMode(o *occupant) {
	top := &Entry{Kind: Dir}
	switch mode := c.fixedMode(o, top); {
	case len(c.foreign) == 0 && !c.keepsExcluded && o.mode&fs.ModeSticky == 0 && o.owner.isUser():
		c.planMode(o, top)
		if o.mode&^mode&dirAccess != 0 {
			c.private = true
			delete(c.withheld, "")
		}
	case o.mode&^mode&dirAccess != 0:
		c.warn("the folder is private at its source, but %s keeps its mode, because it has other content or users", c.root.Name())
	case mode&^o.mode != 0:
		c.warn("%s is stricter than its source, but keeps its mode, because it has other content or users; chmod changes it", c.root.Name())
	case c.options.Update:
		c.noteStricter(top, mode)
	}
}

// planInheritedModes notes the modes that new files take over from old ones.
func (c *comparison) planInheritedModes() {
	for s := range c.steps() {
		o := c.predecessor(s.Entry)
		if !hasExecutableBit || s.Kind != File || o == nil {
			continue
		}
		perm := c.perm(s.Entry)
		c.noteStricter(s.Entry, perm)
		if o.path == s.Path && perm != o.mode.Perm() {
			c.newModes = append(c.newModes, modeChange{o.path, o.mode, perm})
		}
	}
}

// reportModes adds the planned modes to the report, except on volumes that are known to have none.
func (t *Target) reportModes() {
	modeless := func(p string) bool { return t.volumes.of(p).modeless }
	for _, m := range slices.Concat(t.chmods, t.newModes) {
		if !modeless(m.path) {
			t.report.ModesChanged++
		}
	}
	t.report.Stricter = slices.DeleteFunc(t.report.Stricter, modeless)
	slices.SortFunc(t.report.Stricter, comparePaths)
	if len(t.disputed) > 0 {
		t.warn("the servers disagree about modes, so new content gets the strictest, and %d of the existing entries keep theirs; the first is %q",
			len(t.disputed), slices.MinFunc(t.disputed, comparePaths))
	}
}
