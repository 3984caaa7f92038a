package folder

import (
	"errors"
	"path"
)

const ownerWrite = 0o200

// A readOnlyDir is a directory of the user that [Options.Delete] may make writable for a while.
type readOnlyDir struct {
	*occupant
	writable bool
}

func (c *comparison) noteReadOnly(dir *occupant) {
	if c.exact && dir.mode&ownerWrite == 0 && dir.owner.isUser() {
		c.readOnly[dir.path] = &readOnlyDir{occupant: dir}
	}
}

// makeWritable lets the user write to p, if that is a readOnlyDir. If it fails, so does the write.
func (t *Target) makeWritable(p string) {
	if d := t.readOnly[p]; d != nil && !d.writable {
		d.writable = t.setMode(p, d.mode|ownerWrite) == nil
	}
}

// restoreReadOnly reverts makeWritable for the directories that remain.
func (t *Target) restoreReadOnly() (failure error) {
	defer t.cursor.truncate(0)
	for p, d := range t.readOnly {
		if !d.writable || d.gone {
			continue
		}
		if info, err := t.lstat(path.Clean(p)); err == nil && info.IsDir() {
			failure = errors.Join(failure, t.setMode(p, info.Mode()&^ownerWrite))
		}
	}
	return failure
}
