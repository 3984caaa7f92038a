package folder

import "slices"

// keepExcluded reports and removes the excluded ones of names, the sorted content of dir.
func (c *comparison) keepExcluded(dir string, names []string) []string {
	if len(c.options.Exclude.exact) == 0 {
		return names
	}
	return slices.DeleteFunc(names, func(name string) bool {
		p := join(dir, name)
		if reserved(name) || !c.selection.excludes(p) {
			return false
		}
		c.keepsExcluded = true
		c.report.Excluded = append(c.report.Excluded, p)
		return true
	})
}

// recordExcluded leaves the record of the excluded paths as it is. past is the part of the history
// that they have.
func (c *comparison) recordExcluded(past history) {
	c.plan.older = append(c.plan.older, past...)
	found := make(map[*Entry]bool)
	if len(c.selection.emptied) > 0 {
		for _, e := range c.plan.found {
			found[e] = true
		}
	}
	for _, e := range c.selection.emptied {
		if !found[e] {
			c.plan.older = append(c.plan.older, *e)
		}
	}
	c.plan.found = append(c.plan.found, c.selection.excluded...)
	for _, e := range c.selection.excluded {
		c.report.Excluded = append(c.report.Excluded, topMatch(e.Path, c.selection.excludes))
	}
	slices.SortFunc(c.report.Excluded, comparePaths)
	c.report.Excluded = slices.Compact(c.report.Excluded)
}
