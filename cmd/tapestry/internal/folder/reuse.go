package folder

import (
	"crypto/sha256"
	"io"
	"os"
	"path"
	"slices"
)

// bytesPerLookup is roughly how much a fast network delivers while one path is examined.
const bytesPerLookup = 4096

// findSources looks for the missing content in the directory.
func (c *comparison) findSources() {
	c.findStaged()
	for _, o := range c.deletions {
		if b := c.wanted(o.sum); b != nil {
			b.source = o
			b.moved = len(b.entries) == 1 && !o.linked
			c.private = c.private || o.mode&fileAccess != fileAccess
		}
	}
	for _, e := range c.present {
		if b := c.wanted(e.SHA256); b != nil {
			b.source, _ = c.examine(e.Path)
		}
	}
	sizes := make(map[int64]int) // the number of blobs without a source
	var budget int64
	for _, b := range c.blobs {
		if e := b.entries[0]; c.wanted(e.SHA256) != nil {
			sizes[e.Size]++
			budget += 2 + e.Size/bytesPerLookup
		}
	}
	for _, o := range c.spare {
		c.offer(o, sizes)
	}
	c.searchForeign(sizes, budget)
}

// wanted returns the blob with the given digest, if it has no source yet.
func (c *comparison) wanted(sum [32]byte) *blob {
	if b := c.bySum[sum]; b != nil && b.source == nil && !b.staged {
		return b
	}
	return nil
}

// offer makes o the source of a blob, if it has the content of one.
func (c *comparison) offer(o *occupant, sizes map[int64]int) {
	if !o.mode.IsRegular() || sizes[o.size] <= 0 || o.sum == [32]byte{} && c.read(o) != nil {
		return
	}
	if b := c.wanted(o.sum); b != nil && c.mayCopy(o) {
		b.source = o
		sizes[o.size]--
	}
}

// mayCopy reports whether o, which has been read, is from an earlier version or is not private. A
// manifest must not be able to copy a private file of the user by naming its digest.
func (c *comparison) mayCopy(o *occupant) bool {
	if former, _ := c.history.at(o.path); slices.ContainsFunc(former, o.equals) {
		return true
	}
	for p, _ := split(o.path); p != ""; p, _ = split(p) {
		if dir, err := c.examine(p); err != nil || dir.mode&dirAccess != dirAccess {
			return false
		}
	}
	return o.mode&fileAccess == fileAccess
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
			b.moved = b.source.mayEqual(*b.entries[0]) && t.root.Link(b.source.path, b.stagedName(0)) == nil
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
		t.root.Remove(b.stagedName(0))
		return false
	}
	return true
}

// OpenBasis opens a file that is probably an older version of the missing file e: the one that it
// replaces, or one with its name that has left the folder.
func (t *Target) OpenBasis(e Entry) (*os.File, error) {
	var candidates []*occupant
	for _, e := range t.bySum[e.SHA256].entries {
		candidates = append(candidates, t.replace[e.Path])
	}
	for _, o := range append(candidates, t.namesakes[path.Base(e.Path)]) {
		if o == nil {
			continue
		}
		if f, _, err := openRegular(t.root, o.path); err == nil {
			return f, nil
		}
	}
	return nil, os.ErrNotExist
}
