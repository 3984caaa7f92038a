package folder

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
)

// A mount identifies the part of a tree within which files can be renamed.
type mount struct{ device, id uint64 }

// testHookMount lets tests simulate mount points.
var testHookMount = func(_ string, m mount) mount { return m }

// A volume is a file system that holds a part of the target.
type volume struct {
	mount
	dir      string // its mount point, or "" for that of the top directory
	staging  string // where its files are staged
	umask    fs.FileMode
	modeless bool // it has no modes
	foreign  bool // the version lacks it, so its staging directory may be that of another download
}

func newVolume(dir string, m mount) *volume {
	return &volume{mount: m, dir: dir, staging: join(dir, staging), umask: 0o077}
}

// volumes lists the volumes of a target, each before those that are mounted in it.
type volumes []*volume

// of returns the volume that holds p, or will hold it.
func (all volumes) of(p string) *volume {
	for _, v := range slices.Backward(all[1:]) {
		if p == v.dir || below(p, v.dir) {
			return v
		}
	}
	return all[0]
}

// own returns the volumes that are not foreign.
func (all volumes) own() volumes {
	return slices.DeleteFunc(slices.Clone(all), func(v *volume) bool { return v.foreign })
}

func (all volumes) isMountPoint(p string) bool { return all.of(p).dir == p }

func (t *Target) mountOf(p string) (mount, error) {
	dir, err := t.openDir(p)
	if err != nil {
		return mount{}, err
	}
	defer dir.Close()
	info, err := dir.Stat()
	if err != nil {
		return mount{}, err
	}
	return testHookMount(p, mount{deviceOf(info), mountID(dir)}), nil
}

// findVolume adds the volume that begins at the directory p, if any. That must precede the
// comparison of p, in which the staged links of an earlier run would count as the user's. listed
// means that the manifest has a directory at p.
func (t *Target) findVolume(p string, listed bool) error {
	switch m, err := t.mountOf(p); {
	case err != nil:
		return err
	case p == "":
		t.volumes[0].mount = m
	case m == t.volumes.of(p).mount:
		return nil
	default:
		t.volumes = append(t.volumes, newVolume(p, m))
	}
	v := t.volumes.of(p)
	v.foreign = !listed
	if t.dryRun || v.foreign {
		return nil
	}
	return t.unlinkStaging(v)
}

// prepareVolumes creates the staging directories. A volume without missing files may be read-only.
func (t *Target) prepareVolumes() error {
	needed := make(map[*volume]bool)
	for s := range t.steps() {
		if s.blob != nil {
			needed[t.volumes.of(s.Path)] = true
		}
	}
	top := t.volumes[0]
	for _, v := range slices.Backward(t.volumes.own()) {
		v.umask = t.options.Umask // in case it cannot be probed
		t.unlock(v.dir)
		switch err := t.prepareStaging(v); {
		case err == nil, !needed[v]:
		case v != top && errors.Is(err, fs.ErrPermission): // Its subdirectories may be writable.
			v.staging = top.staging
			needed[top] = true
		default:
			return err
		}
	}
	return nil
}

// requireSpace returns an error unless the plan fits on each device.
func (t *Target) requireSpace() error {
	for _, v := range t.volumes {
		if err := space.Require(t.osPath(v.dir), t.peakGrowth(v.device)); err != nil {
			return err
		}
	}
	return nil
}

// peakGrowth returns how many more bytes a device holds at most while the plan is carried out. An
// old file and its replacement exist side by side: one pair at a time, or all if staged.
func (t *Target) peakGrowth(device uint64) int64 {
	var growth, overlap int64
	for _, b := range t.blobs {
		size := t.footprint(b)
		staged := min(size, b.allocated)
		for i, e := range b.entries {
			if t.volumes.of(e.Path).device != device {
				continue
			}
			growth += size
			if i == 0 {
				growth -= staged
			}
			if o := t.replace[e.Path]; o != nil && !o.linked && !t.deferred && b.source == nil && len(b.entries) == 1 {
				freed := min(size-staged, o.allocated)
				growth -= freed
				overlap = max(overlap, freed)
			}
		}
	}
	return growth + overlap
}

// footprint returns the bytes that each file of b is known to need.
func (t *Target) footprint(b *blob) int64 {
	switch e := b.entries[0]; {
	case b.moved:
		return 0
	case b.staged:
		return min(e.Size, b.allocated)
	case b.source != nil:
		return min(e.Size, b.source.allocated)
	case t.hints.Sparse(e.Path): // Its size says nothing about its needs.
		return 0
	default:
		return e.Size
	}
}
