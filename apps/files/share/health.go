package share

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// Every probeInterval, the next probeFiles files of each folder that is gone are checked. A folder
// is thus published again soon after its disk is back, at a cost that does not grow with its size.
const (
	probeInterval = time.Second
	probeFiles    = 4
)

// emptyGUID is that of an empty file, which clients create without a server.
var emptyGUID = tapestry.GUIDFromBytes(nil)

var errFolderGone = errors.New("none of the folder's files can be served")

// Objects describes the Items. If onDisk is set, it adds each file's CID and state on disk.
func (s *Service) Objects(onDisk bool) []control.Object {
	objects := []control.Object{}
	served, stalled := map[tapestry.GUID]bool{}, map[tapestry.GUID]bool{}
	for _, item := range s.index.Items() {
		o := s.describe(item)
		if onDisk {
			o.CID = item.CID()
			o.State = stateOf(item)
			served[o.GUID] = served[o.GUID] || o.State == "served"
			stalled[o.GUID] = stalled[o.GUID] || o.State == "stalled"
		}
		objects = append(objects, o)
	}
	for i, o := range objects {
		if sh := s.shares.at(o.Path); sh != nil && o.State == "served" {
			objects[i].State, objects[i].Missing = sh.health(served, stalled)
		}
		if objects[i].State == "served" && s.watch.stateOf(o.GUID) == inTransition {
			objects[i].State = "pending"
		}
	}
	return objects
}

// Select describes the files that q selects.
func (s *Service) Select(q control.FileSelection) []control.Object {
	var paths []string
	for _, path := range q.Paths {
		paths = append(paths, string(path))
	}
	if len(paths) > 0 {
		for _, sh := range s.shares.all() {
			paths = append(paths, sh.manifest)
		}
	}
	var items []content.Item
	seen := map[tapestry.GUID]bool{}
	for _, g := range slices.Concat(q.GUIDs, distinctGUIDs(s.index.At(paths...))) {
		if !seen[g] {
			_, copies := s.index.Split(g, nil)
			items = append(items, copies...)
			seen[g] = true
		}
	}
	objects := []control.Object{}
	for _, item := range content.SortItems(items) {
		objects = append(objects, s.describe(item))
	}
	return objects
}

// describe is like objectOf, but adds what the share table knows.
func (s *Service) describe(item content.Item) control.Object {
	o := objectOf(item)
	o.Shares = s.shares.count(sharedFile{item.GUID, item.Name})
	if sh := s.shares.at(item.Name); sh != nil {
		o.Folder = sh.Dir
	}
	return o
}

// stateOf returns "served", or one word for why the file cannot be served.
func stateOf(item content.Item) string {
	switch err := check(item); {
	case err == nil:
		return "served"
	case errors.Is(err, fs.ErrNotExist):
		return "gone"
	case errors.Is(err, errStalled):
		return "stalled"
	case errors.Is(err, fs.ErrPermission), isInconclusive(err):
		return "unreadable"
	}
	return "changed"
}

// health returns the state of a folder, and the number of its files whose content is not served.
func (sh *sharedFolder) health(served, stalled map[tapestry.GUID]bool) (state string, missing int) {
	state = "gone"
	for _, f := range sh.files {
		switch {
		case f.guid == emptyGUID:
		case served[f.guid]:
			state = "incomplete"
		default:
			if missing++; stalled[f.guid] && state == "gone" {
				state = "stalled"
			}
		}
	}
	if missing == 0 {
		return "served", 0
	}
	return state, missing
}

// checkFolder returns errFolderGone if a folder has data, none of which can be served. It begins at
// the file that was last found, so it usually checks only one.
func (s *Service) checkFolder(sh *sharedFolder) error {
	missing := map[tapestry.GUID]bool{}
	start := int(sh.cursor.Load())
	for n := range sh.files {
		i := (start + n) % len(sh.files)
		g := sh.files[i].guid
		if g == emptyGUID || missing[g] {
			continue
		}
		_, items := s.index.Split(g, nil)
		for _, item := range items {
			if err := check(item); err == nil || isInconclusive(err) {
				sh.cursor.Store(int64(i))
				return err
			}
		}
		missing[g] = true
	}
	if len(missing) > 0 {
		return errFolderGone
	}
	return nil
}

// isBack reports whether one of the next probeFiles files of a folder can be served.
func (s *Service) isBack(sh *sharedFolder) bool {
	for n, checked := 0, 0; n < len(sh.files) && checked < probeFiles; n++ {
		f := sh.files[sh.cursor.Add(1)%int64(len(sh.files))]
		if f.guid == emptyGUID {
			continue
		}
		if item, ok := s.index.Lookup(f.guid, f.path); ok && check(item) == nil && !beingWritten(item) {
			return true
		}
		checked++
	}
	return false
}

func (s *Service) watchShares(ctx context.Context) {
	for job.Sleep(ctx, probeInterval) {
		s.probeShares(ctx)
	}
}

// probeShares publishes the folders that are back. If a file was found missing since the last
// call, it also withdraws those that are gone.
func (s *Service) probeShares(ctx context.Context) {
	failed := s.watch.failed.Swap(false)
	for _, sh := range s.shares.all() {
		g := sh.Current.GUID
		gone := s.watch.stateOf(g) == suspended
		returned := gone && s.isBack(sh)
		mayHaveGone := !gone && failed
		if returned || mayHaveGone {
			s.reconcile(ctx, []tapestry.GUID{g})
		}
		if gone != (s.watch.stateOf(g) == suspended) { // The files follow their folder.
			for _, f := range sh.files {
				s.suspect(f.guid)
			}
		}
	}
}
