package share

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
)

// mountsOf returns the mount points above and in dir, or none if the system does not list them.
func mountsOf(dir string) []string {
	table, _ := os.ReadFile("/proc/self/mounts")
	return parseMounts(string(table), dir)
}

func parseMounts(table, dir string) (mounts []string) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(table) {
		fields := strings.Split(line, " ")
		if len(fields) < 2 {
			continue
		}
		if point := unescape.Replace(fields[1]); isWithin(point, dir) || isWithin(dir, point) {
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
		if isWithin(point, sh.Resolved) {
			dir = filepath.Join(dir, point[len(sh.Resolved):])
		}
		if sh.hasLostFileIn(dir) {
			return fmt.Errorf("%s is no longer mounted; %s", point, advice)
		}
	}
	hasFiles := slices.ContainsFunc(m.Entries, func(e folder.Entry) bool { return e.Kind == folder.File })
	if !hasFiles && sh.hasLostFileIn(sh.Dir) {
		return fmt.Errorf("all files of %s are gone; %s", sh.Dir, advice)
	}
	return nil
}

func (sh *sharedFolder) hasLostFileIn(dir string) bool {
	return slices.ContainsFunc(sh.files, func(f sharedFile) bool {
		if !isWithin(f.path, dir) {
			return false
		}
		_, err := os.Lstat(f.path)
		return errors.Is(err, fs.ErrNotExist)
	})
}

// checkNotExcluded returns an error if m adds a file that was already there when release 0.3.0
// shared the folder. It must have been excluded, but that release did not record the patterns.
func (sh *sharedFolder) checkNotExcluded(m *folder.Manifest) error {
	listed := map[string]bool{sh.Dir: true}
	for _, f := range sh.files {
		for p := f.path; !listed[p]; p = filepath.Dir(p) {
			listed[p] = true
		}
	}
	for _, e := range m.Entries {
		excluded := e.Kind == folder.File && !listed[pathIn(sh.Dir, e.Path)]
		// A file in a directory that was moved here since is new, however old it is.
		for p := e.Path; excluded && !listed[pathIn(sh.Dir, p)]; p = path.Dir(p) {
			excluded = sh.isNewerThan(pathIn(sh.Dir, p))
		}
		if excluded {
			return fmt.Errorf("an earlier release shared %s without %q: repeat --exclude once, or use --reset to share everything", sh.Dir, e.Path)
		}
	}
	return nil
}

// isNewerThan reports whether the share is known to be newer than the last change of a file.
func (sh *sharedFolder) isNewerThan(name string) bool {
	info, err := os.Lstat(name)
	if err != nil {
		return false
	}
	changed := content.InodeOf(info).Changed
	return changed != 0 && time.Unix(0, changed).Before(sh.Shared)
}
