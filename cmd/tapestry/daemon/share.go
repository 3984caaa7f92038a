package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
)

var _ control.Sharer = (*api)(nil)

const (
	// maxAnnounced is the number of files up to which a folder's files are also published as objects
	// of their own (docs/adr/0049). The files of a larger folder are found through its manifest.
	maxAnnounced = 10_000
	// fileBatch is the number of files that are hashed and recorded at a time, which bounds memory.
	fileBatch = 4000
)

// Share implements control.Sharer. The manifest is published only if all files can be served.
func (a *api) Share(ctx context.Context, q control.ShareRequest) (control.ShareReply, error) {
	return a.share(ctx, q, maxAnnounced)
}

func (a *api) share(ctx context.Context, q control.ShareRequest, maxAnnounced int) (control.ShareReply, error) {
	reply := control.ShareReply{Skipped: []control.Skipped{}, Open: len(a.d.access.By) == 0}
	m, skipped, err := listFolder(ctx, q)
	if err != nil {
		return reply, &control.Error{Code: control.BadRequest, Message: err.Error()}
	}
	for _, s := range skipped {
		reply.Skipped = append(reply.Skipped, control.Skipped(s))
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
	if err := a.addEntries(ctx, q.Dir, files, !reply.Unannounced); err != nil {
		return reply, err
	}
	for _, e := range files {
		reply.Files, reply.Size = reply.Files+1, reply.Size+e.Size
	}
	manifest, err := m.Encode()
	if err == nil && q.Manifest != nil && !slices.Equal(manifest, q.Manifest) {
		err = errors.New("its files have changed")
	}
	if err != nil {
		return reply, err
	}
	reply.GUID = tapestry.GUIDFromBytes(manifest)
	return reply, a.publishManifest(ctx, q.Dir, manifest)
}

// listFolder returns the entries that q asks to share.
func listFolder(ctx context.Context, q control.ShareRequest) (m *folder.Manifest, skipped []folder.Skipped, err error) {
	if err := publishable(q.Dir); err != nil {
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
		if isStateDir(dir) {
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
		sizes[i], m.Entries[i].Size = m.Entries[i].Size, 0
	}
	_, err = m.Encode()
	for i, size := range sizes {
		m.Entries[i].Size = size
	}
	return m, skipped, err
}

// addEntries adds the files of a folder to the file index, and fills in their sizes and hashes.
func (a *api) addEntries(ctx context.Context, dir string, files []*folder.Entry, announce bool) error {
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
		known := listing(a.d.index.Select(func(name string) bool { return first <= name && name <= last }))
		items, failed, err := collect(hashing, osFS{}, paths, hashCache{known})
		switch {
		case err != nil || len(failed) > 0:
		case !slices.EqualFunc(items, paths, func(i content.Item, path string) bool { return i.Name == path }):
			err = errors.New("the folder has changed while it was read: share it again")
		case announce:
			var reply control.PublishReply
			reply, err = a.publishItems(ctx, items, known)
			failed = reply.Failed
		default:
			err = a.addUnannounced(ctx, items, known)
		}
		a.d.reconcile(ctx, distinctGUIDs(displaced(known, paths, items)))
		if err == nil && len(failed) > 0 {
			err = fmt.Errorf("the folder is not shared, because some of its files could not be published; the first is %s: %s", failed[0].Path, failed[0].Reason)
		}
		if err != nil {
			return err
		}
		for i, item := range items {
			batch[i].Size, batch[i].SHA256 = item.Size, [32]byte(item.SHA256)
			reading.Done += item.Size
		}
	}
	return nil
}

// addUnannounced is like publishItems, but does not publish new objects.
func (a *api) addUnannounced(ctx context.Context, items []content.Item, known listing) error {
	if err := a.d.lockFiles(ctx); err != nil {
		return err
	}
	defer a.d.unlockFiles()
	added := slices.DeleteFunc(distinctGUIDs(items), a.d.index.Has)
	if err := a.d.files.mark(ctx, added, unannounced); err != nil {
		return err
	}
	if err := a.d.files.write(ctx, items); err != nil {
		return err
	}
	a.d.watch.set(added, unannounced)
	for _, item := range items {
		a.d.index.Put(item)
	}
	a.d.watch.advance(1)
	return a.d.retire(ctx, known, items)
}
