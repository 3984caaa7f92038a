package folder

import (
	"crypto/sha256"
	"io"
)

// bytesPerLookup is roughly how much a fast network delivers while one path is examined.
const bytesPerLookup = 4096

// findSources looks for the missing content in the directory.
func (c *comparison) findSources() {
	for _, v := range c.volumes {
		c.findStaged(v)
	}
	sizes, _ := c.wantedSizes()
	for _, o := range c.deletions {
		if b := c.offer(o, sizes); b != nil {
			b.moved = len(b.entries) == 1 && !o.linked && (o.owner.isUser() || c.isRecorded(o))
			o.forced = o.forced && !b.moved // An edit would now reach the new version.
			c.private = c.private || o.mode&fileAccess != fileAccess
		}
	}
	for _, e := range c.present {
		if b := c.wanted(e.SHA256); b != nil {
			b.source, _ = c.examine(e.Path)
		}
	}
	sizes, budget := c.wantedSizes()
	for _, o := range c.spare {
		c.offer(o, sizes)
	}
	c.searchForeign(sizes, budget)
}

// wantedSizes counts the blobs without a source by size. It also returns the number of paths that
// can be examined in the time of their download.
func (c *comparison) wantedSizes() (sizes map[int64]int, budget int64) {
	sizes = make(map[int64]int)
	for _, b := range c.blobs {
		if e := b.entries[0]; c.wanted(e.SHA256) != nil {
			sizes[e.Size]++
			budget += 2 + e.Size/bytesPerLookup
		}
	}
	return sizes, budget
}

// wanted returns the blob with the given digest, if it has no source yet.
func (c *comparison) wanted(sum [32]byte) *blob {
	if b := c.bySum[sum]; b != nil && b.source == nil && !b.staged {
		return b
	}
	return nil
}

// offer makes o the source of the blob with its content, if there is one, and returns that. A
// manifest must not be able to copy a private file of the user by naming its digest.
func (c *comparison) offer(o *occupant, sizes map[int64]int) *blob {
	if !o.mode.IsRegular() || sizes[o.size] <= 0 || (o.sum == [32]byte{} && c.read(o) != nil) {
		return nil
	}
	b := c.wanted(o.sum)
	if b == nil || (!c.isRecorded(o) && !c.isPublic(o)) {
		return nil
	}
	b.source = o
	sizes[o.size]--
	return b
}

// isPublic reports whether everybody who may enter the target may read the file o.
func (c *comparison) isPublic(o *occupant) bool {
	dir, _ := split(o.path)
	return o.mode&fileAccess == fileAccess && c.isPublicDir(dir)
}

func (c *comparison) isPublicDir(p string) bool {
	if _, ok := c.public[p]; !ok {
		parent, _ := split(p)
		dir, err := c.examine(p)
		c.public[p] = err == nil && dir.mode&dirAccess == dirAccess && c.isPublicDir(parent)
	}
	return c.public[p]
}

// searchForeign offers the files that are not on record, breadth first. The target may be a home
// directory, so it examines at most budget paths. It skips what is private.
func (c *comparison) searchForeign(sizes map[int64]int, budget int64) {
	for queue := c.foreign; len(queue) > 0 && c.canceled() == nil; queue = queue[1:] {
		o := queue[0]
		if o.mode&fileAccess != fileAccess {
			continue
		}
		c.offer(o, sizes)
		if !o.mode.IsDir() || budget <= 0 {
			continue
		}
		names, _ := c.list(o.path)
		for _, name := range names[:min(int64(len(names)), budget)] {
			if child, err := c.examine(o.path + "/" + name); err == nil {
				queue = append(queue, child)
			}
		}
		budget -= int64(len(names))
	}
}

// linkSources stages the files that have only been renamed, which takes neither time nor space.
func (t *Target) linkSources() {
	for _, b := range t.blobs {
		if b.moved {
			testHookStep()
			b.moved = b.source.mayEqual(*b.entries[0]) && t.root.Link(b.source.path, t.stagedName(b, 0)) == nil
			b.staged = b.moved
		}
	}
}

// reuse commits the blobs that need no download. It copies all before it commits one, which may
// replace the source of another.
func (t *Target) reuse() error {
	for _, b := range t.blobs {
		if b.source != nil && !b.staged {
			b.staged = t.copySource(b)
		}
	}
	for _, b := range t.blobs {
		if b.staged {
			if err := t.Commit(*b.entries[0]); err != nil {
				return err
			}
		}
	}
	return t.canceled()
}

// copySource stages b from its source. It reports false if b must be downloaded after all.
func (t *Target) copySource(b *blob) bool {
	f, err := t.open(b.source.path)
	if err != nil {
		return false
	}
	defer f.Close()
	h := sha256.New()
	e := b.entries[0]
	err = t.stage(b, 0, io.TeeReader(io.LimitReader(f, e.Size), h))
	if err != nil || [32]byte(h.Sum(nil)) != e.SHA256 {
		t.root.Remove(t.stagedName(b, 0))
		return false
	}
	return true
}
