package share

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
)

const (
	// maxAnnounced is the number of files up to which a folder's files are also published as objects
	// of their own (docs/adr/0049). The files of a larger folder are found through its manifest.
	maxAnnounced = 10_000
	// fileBatch is the number of files that are hashed and recorded at a time, which bounds memory.
	fileBatch = 4000
)

// Share implements control.Sharer. The manifest is published only if all files can be served.
func (s *Service) Share(ctx context.Context, q control.ShareRequest) (control.ShareReply, error) {
	return s.share(ctx, q, maxAnnounced)
}

func (s *Service) share(ctx context.Context, q control.ShareRequest, maxAnnounced int) (control.ShareReply, error) {
	reply := control.ShareReply{Skipped: []control.Skipped{}}
	m, skipped, err := s.listFolder(ctx, q)
	if err != nil {
		return reply, &control.Error{Code: control.BadRequest, Message: err.Error()}
	}
	for _, path := range skipped {
		reply.Skipped = append(reply.Skipped, control.Skipped(path))
	}
	var files []*folder.Entry
	for i, e := range m.Entries {
		switch e.Kind {
		case folder.File:
			files = append(files, &m.Entries[i])
		case folder.Link:
			reply.Links++
		case folder.Dir:
			reply.Directories++
		}
	}
	reply.Unannounced = len(files) > maxAnnounced
	if err := s.addEntries(ctx, q.Dir, files, !reply.Unannounced); err != nil {
		return reply, err
	}
	for _, e := range files {
		reply.Files = reply.Files + 1
		reply.Size = reply.Size + e.Size
	}
	manifest, err := m.Encode()
	if err == nil && q.Manifest != nil && !slices.Equal(manifest, q.Manifest) {
		err = errors.New("its files have changed")
	}
	if err != nil {
		return reply, err
	}
	reply.GUID = tapestry.GUIDFromBytes(manifest)
	if q.Manifest == nil {
		q.Hints.Modes, q.Hints.Times, err = folder.ReadHints(ctx, q.Dir, m)
		if err != nil {
			return reply, err
		}
	}
	s.store.hints.Store(reply.GUID, q.Hints)
	return reply, s.publishManifest(ctx, q.Dir, manifest)
}

// hintsOf returns the hints of a folder that was shared since the daemon started.
func (s *Service) hintsOf(g tapestry.GUID) control.Hints {
	stored, _ := s.store.hints.Load(g)
	h, _ := stored.(control.Hints)
	return h
}

// listFolder returns the entries that q asks to share.
func (s *Service) listFolder(ctx context.Context, q control.ShareRequest) (m *folder.Manifest, skipped []folder.Skipped, err error) {
	if err := s.publishable(q.Dir); err != nil {
		return nil, nil, err
	}
	if info, err := os.Stat(q.Dir); err == nil && !info.IsDir() {
		return nil, nil, fmt.Errorf("%s is not a directory: use tapestry publish for a file", q.Dir)
	}
	if q.Manifest != nil {
		m, err = folder.Decode(q.Manifest)
		return m, nil, err
	}
	m, skipped, err = folder.Scan(ctx, q.Dir, q.Exclude, func(dir string) string {
		if s.cfg.IsStateDir(dir) {
			return "it is the state directory of a daemon"
		}
		return ""
	})
	if err != nil {
		return nil, nil, err
	}
	// Check the limits before anything is published. The sizes must agree with the missing hashes.
	sizes := make([]int64, len(m.Entries))
	for i := range m.Entries {
		sizes[i] = m.Entries[i].Size
		m.Entries[i].Size = 0
	}
	_, err = m.Encode()
	for i, size := range sizes {
		m.Entries[i].Size = size
	}
	return m, skipped, err
}

// addEntries adds the files of a folder to the file index, and fills in their sizes and hashes.
func (s *Service) addEntries(ctx context.Context, dir string, files []*folder.Entry, announce bool) error {
	reading := control.Progress{Stage: "reading", Bytes: true}
	for _, e := range files {
		reading.Total += e.Size
	}
	hashing := ctx
	if report := control.Watched(ctx); report != nil {
		hashing = control.WithProgress(ctx, func(batch control.Progress) {
			all := reading
			all.Done += batch.Done
			report(all)
		})
	}
	size := fileBatch
	if announce { // Objects that are published together share a signature.
		size = maxAnnounced
	}
	for batch := range slices.Chunk(files, size) {
		paths := make([]string, len(batch))
		for i, e := range batch {
			paths[i] = filepath.Join(dir, filepath.FromSlash(e.Path))
		}
		first, last := slices.Min(paths), slices.Max(paths)
		known := listing(s.index.Select(func(name string) bool { return first <= name && name <= last }))
		items, failed, err := s.collect(hashing, osFS{}, paths, hashCache{known})
		switch {
		case err != nil || len(failed) > 0:
		case !slices.EqualFunc(items, paths, func(i content.Item, path string) bool { return i.Name == path }):
			err = errors.New("the folder has changed while it was read: share it again")
		case announce:
			var reply control.PublishReply
			reply, err = s.publishItems(ctx, items, known)
			failed = reply.Failed
		default:
			err = s.addUnannounced(ctx, items, known)
		}
		s.reconcile(ctx, distinctGUIDs(displaced(known, paths, items)))
		if err == nil && len(failed) > 0 {
			err = fmt.Errorf("the folder is not shared, because some of its files could not be published; the first is %s: %s", failed[0].Path, failed[0].Reason)
		}
		if err != nil {
			return err
		}
		for i, item := range items {
			batch[i].Size = item.Size
			batch[i].SHA256 = [32]byte(item.SHA256)
			reading.Done += item.Size
		}
	}
	return nil
}

// addUnannounced is like publishItems, but does not publish new objects.
func (s *Service) addUnannounced(ctx context.Context, items []content.Item, known listing) error {
	if err := s.lockFiles(ctx); err != nil {
		return err
	}
	defer s.unlockFiles()
	added := slices.DeleteFunc(distinctGUIDs(items), s.index.Has)
	if err := s.store.mark(ctx, added, unannounced); err != nil {
		return err
	}
	if err := s.store.write(ctx, items); err != nil {
		return err
	}
	s.watch.set(added, unannounced)
	for _, item := range items {
		s.index.Put(item)
	}
	s.watch.advance(1)
	return s.retire(ctx, known, items)
}

// A sharedFile is a file that a manifest lists.
type sharedFile struct {
	guid tapestry.GUID
	path string
}

// fileOf returns the file that an entry of the manifest of dir stands for.
func fileOf(dir string, e folder.Entry) sharedFile {
	return sharedFile{tapestry.GUID(e.SHA256[:]), filepath.Join(dir, filepath.FromSlash(e.Path))}
}

func (s *Service) serves(f sharedFile) bool {
	named, _ := s.index.Split(f.guid, map[string]bool{f.path: true})
	return len(named) > 0
}

// unneeded returns those of files that are published, and that none of the manifests lists.
func (s *Service) unneeded(files []sharedFile, manifests []storedManifest) (objects []control.Object) {
	if len(files) == 0 {
		return nil
	}
	unlisted := make(map[sharedFile]bool, len(files))
	for _, f := range files {
		unlisted[f] = true
	}
	for _, m := range manifests {
		for e := range folder.Files(m.text) {
			delete(unlisted, fileOf(m.dir, e))
		}
	}
	for _, f := range files {
		if unlisted[f] && s.serves(f) {
			objects = append(objects, control.Object{GUID: f.guid, Path: f.path})
		}
	}
	return objects
}

// filesOfFolders returns the published files in the directories whose manifests q withdraws, except
// for those that q names or that other folders need.
func (s *Service) filesOfFolders(q control.UnpublishRequest) []control.Object {
	var files []sharedFile
	remaining := slices.DeleteFunc(s.store.readManifests(s.serves), func(m storedManifest) bool {
		withdrawn := slices.Contains(q.GUIDs, m.guid) || slices.ContainsFunc(q.Files, func(o control.Object) bool { return o.Path == m.path })
		if withdrawn {
			const separator = string(filepath.Separator)
			prefix := strings.TrimSuffix(m.dir, separator) + separator
			for _, item := range s.index.Select(func(name string) bool { return strings.HasPrefix(name, prefix) }) {
				files = append(files, sharedFile{item.GUID, item.Name})
			}
		}
		return withdrawn
	})
	named := map[tapestry.GUID]bool{}
	for _, g := range q.GUIDs {
		named[g] = true
	}
	return s.unneeded(slices.DeleteFunc(files, func(f sharedFile) bool { return named[f.guid] }), remaining)
}

// publishManifest stores and publishes the manifest of dir. It withdraws the former one, with the
// files that no folder lists any longer.
func (s *Service) publishManifest(ctx context.Context, dir string, manifest []byte) error {
	s.manifestMu.Lock()
	defer s.manifestMu.Unlock()
	path := s.store.manifestPath(dir)
	stored := s.store.readManifests(s.serves)
	if i := slices.IndexFunc(stored, func(m storedManifest) bool { return m.path == path }); i >= 0 && !slices.Equal(stored[i].text, manifest) {
		former := stored[i]
		var removed []sharedFile
		for e := range folder.Removed(former.text, manifest) {
			removed = append(removed, fileOf(dir, e))
		}
		// The manifest goes last, so that another attempt still finds the files.
		for _, files := range [][]control.Object{s.unneeded(removed, slices.Delete(stored, i, i+1)), {{GUID: former.guid, Path: path}}} {
			reply, err := s.withdraw(ctx, control.UnpublishRequest{Files: files})
			if err == nil && len(reply.Failed) > 0 {
				err = errors.New(reply.Failed[0].Reason)
			}
			if err != nil {
				return fmt.Errorf("withdrawing the folder's former version: %w", err)
			}
		}
	}
	if err := s.store.writeManifest(dir, manifest); err != nil {
		return err
	}
	item, err := content.Hash(osFS{}, path)
	if err != nil {
		return err
	}
	reply, err := s.publishItems(ctx, []content.Item{item}, s.index.Select(func(name string) bool { return name == path }))
	if err == nil && len(reply.Failed) > 0 {
		err = errors.New(reply.Failed[0].Reason)
	}
	return err
}
