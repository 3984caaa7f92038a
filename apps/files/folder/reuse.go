package folder

// bytesPerLookup is roughly how much a fast network delivers while one path is examined.
const bytesPerLookup = 4096

// A sourceFinder finds local files that have the content of a plan's blobs.
type sourceFinder struct {
	tree    *tree
	plan    *plan
	history history

	present []*Entry        // the files that are correct
	spare   []*occupant     // other files that belong to the folder or are in its way
	public  map[string]bool // caches isPublicDir
}

// find looks for the missing content in the directory. foreign is what belongs to no version.
func (f *sourceFinder) find(foreign []*occupant) {
	sizes, _ := f.wantedSizes()
	for _, o := range f.plan.deletions {
		if b := f.offer(o, sizes); b != nil {
			trusted := o.owner.isUser() || f.history.hasContent(o)
			b.moved = len(b.entries) == 1 && !o.linked && trusted
			o.forced = o.forced && !b.moved // An edit would now reach the new version.
			f.plan.private = f.plan.private || o.mode&fileAccess != fileAccess
		}
	}
	for _, e := range f.present {
		if b := f.wanted(e.SHA256); b != nil {
			b.source, _ = f.tree.examine(e.Path)
		}
	}
	sizes, budget := f.wantedSizes()
	for _, o := range f.spare {
		f.offer(o, sizes)
	}
	f.searchForeign(foreign, sizes, budget)
}

// wantedSizes counts the blobs without a source by size. It also returns the number of paths that
// can be examined in the time of their download.
func (f *sourceFinder) wantedSizes() (sizes map[int64]int, budget int64) {
	sizes = make(map[int64]int)
	for _, b := range f.plan.blobs {
		if e := b.entries[0]; f.wanted(e.SHA256) != nil {
			sizes[e.Size]++
			budget += 2 + e.Size/bytesPerLookup
		}
	}
	return sizes, budget
}

// wanted returns the blob with the given digest, if it has no source yet.
func (f *sourceFinder) wanted(sum [32]byte) *blob {
	if b := f.plan.bySum[sum]; b != nil && b.source == nil && !b.staged {
		return b
	}
	return nil
}

// offer makes o the source of the blob with its content, if there is one, and returns that. A
// manifest must not be able to copy a private file of the user by naming its digest.
func (f *sourceFinder) offer(o *occupant, sizes map[int64]int) *blob {
	if !o.mode.IsRegular() || sizes[o.size] <= 0 {
		return nil
	}
	unread := o.sum == [32]byte{}
	if unread && f.tree.read(o) != nil {
		return nil
	}
	b := f.wanted(o.sum)
	if b == nil || (!f.history.hasContent(o) && !f.isPublic(o)) {
		return nil
	}
	b.source = o
	sizes[o.size]--
	return b
}

// isPublic reports whether everybody who may enter the target may read the file o.
func (f *sourceFinder) isPublic(o *occupant) bool {
	dir, _ := split(o.path)
	return o.mode&fileAccess == fileAccess && f.isPublicDir(dir)
}

func (f *sourceFinder) isPublicDir(p string) bool {
	if _, ok := f.public[p]; !ok {
		parent, _ := split(p)
		dir, err := f.tree.examine(p)
		f.public[p] = err == nil && dir.mode&dirAccess == dirAccess && f.isPublicDir(parent)
	}
	return f.public[p]
}

// searchForeign offers the files that are not on record, breadth first. The target may be a home
// directory, so it examines at most budget paths. It skips what is private.
func (f *sourceFinder) searchForeign(foreign []*occupant, sizes map[int64]int, budget int64) {
	for queue := foreign; len(queue) > 0 && f.tree.canceled() == nil; queue = queue[1:] {
		o := queue[0]
		if o.mode&fileAccess != fileAccess {
			continue
		}
		f.offer(o, sizes)
		if !o.mode.IsDir() || budget <= 0 {
			continue
		}
		names, _ := f.tree.list(o.path)
		for _, name := range names[:min(int64(len(names)), budget)] {
			if child, err := f.tree.examine(o.path + "/" + name); err == nil {
				queue = append(queue, child)
			}
		}
		budget -= int64(len(names))
	}
}
