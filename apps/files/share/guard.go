package share

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// readMountTable returns the table of mounts, or "" if the system does not list them.
func readMountTable() string {
	table, _ := os.ReadFile("/proc/self/mounts")
	return string(table)
}

// parseMounts returns the mount points above and in dir.
func parseMounts(table, dir string) (mounts []string) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(table) {
		fields := strings.Split(line, " ")
		if len(fields) < 2 {
			continue
		}
		if point := unescape.Replace(fields[1]); localpath.Within(point, dir) || localpath.Within(dir, point) {
			mounts = append(mounts, point)
		}
	}
	return mounts
}

// checkMounted returns an error if the next version of a share, with the entries m, seems to lack
// files only because a disk is not mounted.
func (sh *sharedFolder) checkMounted(next shareRecord, m *folder.Manifest) error {
	const advice = "the former version is kept: mount the disk, or use --force to share what is there"
	for _, point := range sh.Mounts {
		if sh.Resolved != next.Resolved || slices.Contains(next.Mounts, point) {
			continue
		}
		dir := sh.Dir
		if localpath.Within(point, sh.Resolved) {
			dir = filepath.Join(dir, point[len(sh.Resolved):])
		}
		if slices.ContainsFunc(sh.files, func(f sharedFile) bool { return localpath.Within(f.path, dir) && isAbsent(f.path) }) {
			return fmt.Errorf("%s is no longer mounted; %s", point, advice)
		}
	}
	hasFiles := slices.ContainsFunc(m.Entries, func(e folder.Entry) bool { return e.Kind == folder.File })
	relinked := sh.Resolved != "" && sh.Resolved != next.Resolved
	if !hasFiles && !relinked && len(sh.files) > 0 && sh.hasVanished(sh.files[0].path) {
		return fmt.Errorf("all files of %s are gone; %s", sh.Dir, advice)
	}
	return nil
}

func isAbsent(name string) bool {
	_, err := os.Lstat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// isDeleted reports whether a file is absent, and the nearest directory that remains has entries.
// An empty one may be the mount point of a disk.
func isDeleted(name string) bool {
	if !isAbsent(name) {
		return false
	}
	for isAbsent(name) && name != filepath.Dir(name) {
		name = filepath.Dir(name)
	}
	dir, err := os.Open(name)
	if err != nil {
		return false
	}
	defer dir.Close()
	entries, _ := dir.Readdirnames(1)
	return len(entries) > 0
}

// hasVanished reports whether a file is gone although nobody has deleted it, which would have
// changed the nearest directory that remains. That reveals mounts that the record does not list.
func (sh *sharedFolder) hasVanished(name string) bool {
	if !isAbsent(name) {
		return false
	}
	for name != sh.Dir {
		name = filepath.Dir(name)
		info, err := os.Stat(name)
		if err != nil {
			continue
		}
		changed := time.Unix(0, max(content.InodeOf(info).Changed, info.ModTime().UnixNano()))
		return isSettled(changed, sh.Shared)
	}
	return false
}
