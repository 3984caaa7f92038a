package folder

import "github.com/tapestry-dolr/tapestry/apps/files/space"

// requireSpace returns an error unless the plan fits on each device.
func (p *plan) requireSpace(tree *tree, hints *Hints) error {
	for _, v := range tree.volumes {
		if err := space.Require(tree.osPath(v.dir), p.peakGrowth(v.device, tree.volumes, hints)); err != nil {
			return err
		}
	}
	return nil
}

// peakGrowth returns how many more bytes a device holds at most while the plan is carried out. An
// old file and its replacement exist side by side: one pair at a time, or all if staged.
func (p *plan) peakGrowth(device uint64, all volumes, hints *Hints) int64 {
	var growth, overlap int64
	for _, b := range p.blobs {
		size := b.footprint(hints)
		staged := min(size, b.allocated)
		for i, e := range b.entries {
			if all.of(e.Path).device != device {
				continue
			}
			growth += size
			if i == 0 {
				growth -= staged
			}
			if o := p.replace[e.Path]; o != nil && !o.linked && !p.deferred && b.source == nil && len(b.entries) == 1 {
				freed := min(size-staged, o.allocated)
				growth -= freed
				overlap = max(overlap, freed)
			}
		}
	}
	return growth + overlap
}

// footprint returns the bytes that each file of b is known to need.
func (b *blob) footprint(hints *Hints) int64 {
	switch e := b.entries[0]; {
	case b.moved:
		return 0
	case b.staged:
		return min(e.Size, b.allocated)
	case b.source != nil:
		return min(e.Size, b.source.allocated)
	case hints.Sparse(e.Path): // Its size says nothing about its needs.
		return 0
	default:
		return e.Size
	}
}
