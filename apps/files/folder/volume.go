package folder

import (
	"errors"
	"io/fs"
	"os"
	"slices"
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

// chmod sets the mode of f, if the file system has modes.
func (v *volume) chmod(f *os.File, mode fs.FileMode) error {
	if v.modeless {
		return nil
	}
	if err := f.Chmod(mode); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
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

func (t *tree) mountOf(p string) (mount, error) {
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

// addVolume adds and returns the volume that begins at the directory p, or returns nil.
func (t *tree) addVolume(p string) (*volume, error) {
	switch m, err := t.mountOf(p); {
	case err != nil:
		return nil, err
	case p == "":
		t.volumes[0].mount = m
	case m == t.volumes.of(p).mount:
		return nil, nil
	default:
		t.volumes = append(t.volumes, newVolume(p, m))
	}
	return t.volumes.of(p), nil
}
