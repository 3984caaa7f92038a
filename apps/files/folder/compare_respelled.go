package folder

import "slices"

// compareRespelled finds what stays under a former spelling in the directory p, and would be in the
// way of the entries under the new one.
func (c *comparison) compareRespelled(p string, entries []*Entry) error {
	if len(c.plan.respelled) == 0 {
		return nil
	}
	for name, group := range children(p, entries) {
		child := join(p, name)
		former := join(p, c.plan.respelled[child])
		if c.plan.respelled[child] == "" || !c.stays(former) || !c.tree.ignoresCase(former) {
			continue
		}
		if err := c.report.skip(former, c.compareAlias(former, child, group)); err != nil {
			return err
		}
	}
	return nil
}

// stays reports whether the existing path p is neither to be deleted nor a conflict.
func (c *comparison) stays(p string) bool {
	for _, o := range c.plan.deletions[len(c.deleted):] {
		c.deleted[o.path] = true
	}
	return !c.deleted[p] && !slices.Contains(c.plan.conflicts.Paths, p)
}

// compareAlias compares former, which stays, with the entries at or below its new spelling p.
func (c *comparison) compareAlias(former, p string, entries []*Entry) error {
	o, err := c.tree.examine(former)
	switch {
	case err != nil:
		return err
	case c.selection.excludes(former), !o.mode.IsDir() && !c.options.Force:
		// With Delete alone, a file stays because it is protected.
		c.plan.conflicts.add(former, false)
		return nil
	case !o.mode.IsDir():
		o.forced = true
		c.plan.deletions = append(c.plan.deletions, o)
		c.report.Leftovers = slices.DeleteFunc(c.report.Leftovers, func(kept string) bool { return kept == former })
		return nil
	case !c.selection.listsDir(p):
		c.plan.conflicts.add(former, false)
		c.plan.conflicts.NonEmpty = append(c.plan.conflicts.NonEmpty, former)
		return nil
	}
	names, err := c.tree.list(former)
	if err != nil {
		return err
	}
	spellings := byFold(names)
	for name, group := range children(p, entries) {
		if other, ok := spellings[fold(name)]; ok && c.stays(join(former, other)) {
			if err := c.compareAlias(join(former, other), join(p, name), group); err != nil {
				return err
			}
		}
	}
	return nil
}
