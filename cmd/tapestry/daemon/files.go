package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
)

// fileStore persists the paths of the files in the file index; the node's own journal records which
// objects are published. A file is stored before it is published and deleted after it is withdrawn.
type fileStore struct {
	store datastore.Batching
	marks datastore.Batching // a key for each suspended or unannounced object; see watcher
}

// fileRecord is the stored form of one file.
type fileRecord struct {
	Path    string        `json:"path"`
	Bytes   []byte        `json:"bytes,omitempty"` // the raw path if it is not valid UTF-8, which JSON cannot represent
	Size    int64         `json:"size"`
	Changed time.Time     `json:"changed"` // modification time
	SHA256  []byte        `json:"sha256,omitempty"`
	Inode   content.Inode `json:"inode,omitzero"` // see hashCache
}

// recordOf returns the record for an item.
func recordOf(i content.Item) fileRecord {
	f := fileRecord{Path: i.Name, Size: i.Size, Changed: i.Changed(), SHA256: i.SHA256, Inode: i.Inode()}
	if !utf8.ValidString(i.Name) {
		f.Bytes = []byte(i.Name)
	}
	return f
}

// path returns the file's path. key is the record's datastore key.
func (f fileRecord) path(key datastore.Key) string {
	switch {
	case f.Bytes != nil:
		return string(f.Bytes)
	case strings.ContainsRune(f.Path, utf8.RuneError):
		return recoverPath(f.Path, key.BaseNamespace())
	}
	return f.Path
}

// recoverPath finds a file with a non-UTF-8 name whose record, written by an earlier version, lacks
// the raw bytes. It searches the directory for the path with the hash from the record's key, and
// returns path unchanged if there is none.
func recoverPath(path, hash string) string {
	dir := filepath.Dir(path)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return path
	}
	for _, e := range entries {
		if there := filepath.Join(dir, e.Name()); tapestry.GUIDFromBytes([]byte(there)).String() == hash {
			return there
		}
	}
	return path
}

func newFileStore(store datastore.Batching, network string) *fileStore {
	return &fileStore{
		store: namespace.Wrap(store, datastore.NewKey("/daemon/"+network+"/files")),
		marks: namespace.Wrap(store, datastore.NewKey("/daemon/"+network+"/suspended")),
	}
}

// objectKey is the key prefix shared by all files with the same content. Any of them can serve the
// object.
func objectKey(g tapestry.GUID) datastore.Key { return datastore.NewKey(g.String()) }

func fileKey(i content.Item) datastore.Key {
	return objectKey(i.GUID).ChildString(tapestry.GUIDFromBytes([]byte(i.Name)).String())
}

// write stores records for items.
func (f *fileStore) write(ctx context.Context, items []content.Item) error {
	return commit(ctx, f.store, func(b datastore.Batch) error { return f.put(ctx, b, items) })
}

// remove deletes the records of items.
func (f *fileStore) remove(ctx context.Context, items []content.Item) error {
	if len(items) == 0 {
		return nil
	}
	return f.replace(ctx, items, nil)
}

// replace deletes the records of old and stores records for items in one batch. Earlier versions
// stored one record per object, which is deleted too, so items must include the object's remaining
// files.
func (f *fileStore) replace(ctx context.Context, old, items []content.Item) error {
	items = slices.Clone(items)
	for n, i := range items {
		// Changed may be the time at which the file was found to differ. Unless the file is known to
		// match, store no time, so that it is hashed after a restart.
		changed, inode := i.Changed(), i.Inode()
		if inode == (content.Inode{}) {
			changed = time.Time{}
		}
		items[n] = content.Restored(osFS{}, i, changed) // a copy that checks cannot change
		items[n].SetInode(inode)
	}
	return commit(ctx, f.store, func(b datastore.Batch) error {
		for _, i := range old {
			if err := errors.Join(b.Delete(ctx, fileKey(i)), b.Delete(ctx, objectKey(i.GUID))); err != nil {
				return err
			}
		}
		return f.put(ctx, b, items)
	})
}

func (f *fileStore) put(ctx context.Context, b datastore.Batch, items []content.Item) error {
	for _, i := range items {
		value, err := json.Marshal(recordOf(i))
		if err == nil {
			err = b.Put(ctx, fileKey(i), value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// unannouncedMark is the value of an unannounced object's mark. That of a suspended one is empty.
const unannouncedMark = "unannounced"

// mark records that objects are suspended or unannounced.
func (f *fileStore) mark(ctx context.Context, guids []tapestry.GUID, s suspension) error {
	var value []byte
	if s == unannounced {
		value = []byte(unannouncedMark)
	}
	return f.updateMarks(ctx, guids, func(b datastore.Batch, key datastore.Key) error { return b.Put(ctx, key, value) })
}

// unmark reverts mark.
func (f *fileStore) unmark(ctx context.Context, guids []tapestry.GUID) error {
	return f.updateMarks(ctx, guids, func(b datastore.Batch, key datastore.Key) error { return b.Delete(ctx, key) })
}

func (f *fileStore) updateMarks(ctx context.Context, guids []tapestry.GUID, update func(datastore.Batch, datastore.Key) error) error {
	if len(guids) == 0 {
		return nil
	}
	return commit(ctx, f.marks, func(b datastore.Batch) error {
		for _, g := range guids {
			if err := update(b, objectKey(g)); err != nil {
				return err
			}
		}
		return nil
	})
}

// readMarks returns the suspended and the unannounced objects.
func (f *fileStore) readMarks(ctx context.Context) (map[tapestry.GUID]suspension, error) {
	marks := map[tapestry.GUID]suspension{}
	for entry, err := range datastore.QueryIter(ctx, f.marks, query.Query{}) {
		if err != nil {
			return nil, fmt.Errorf("%w: files: %w", tapestry.ErrDatastore, err)
		}
		if g, err := tapestry.ParseID(datastore.NewKey(entry.Key).BaseNamespace()); err == nil {
			if marks[g] = suspended; string(entry.Value) == unannouncedMark {
				marks[g] = unannounced
			}
		}
	}
	return marks, nil
}

func commit(ctx context.Context, store datastore.Batching, fill func(datastore.Batch) error) error {
	b, err := store.Batch(ctx)
	if err == nil {
		err = fill(b)
	}
	if err == nil {
		err = b.Commit(ctx)
	}
	if err == nil {
		err = store.Sync(ctx, datastore.NewKey("/"))
	}
	if err != nil {
		return fmt.Errorf("%w: files: %w", tapestry.ErrDatastore, err)
	}
	return nil
}

// read returns all stored files, grouped by object.
func (f *fileStore) read(ctx context.Context) (map[tapestry.GUID][]content.Item, error) {
	all := map[tapestry.GUID][]content.Item{}
	for entry, err := range datastore.QueryIter(ctx, f.store, query.Query{}) {
		if err != nil {
			return nil, fmt.Errorf("%w: files: %w", tapestry.ErrDatastore, err)
		}
		key := datastore.NewKey(entry.Key)
		g, err := tapestry.ParseID(key.List()[0])
		var is fileRecord
		if err == nil {
			err = json.Unmarshal(entry.Value, &is)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: file %s is corrupt: %w", tapestry.ErrDatastore, entry.Key, err)
		}
		item := content.Restored(osFS{}, content.Item{GUID: g, SHA256: is.SHA256, Name: is.path(key), Size: is.Size}, is.Changed)
		item.SetInode(is.Inode)
		all[g] = append(all[g], item)
	}
	return all, nil
}

// restoreIndex fills the file index with the files that the node republishes after a restart. It
// deletes the records of files that are neither published nor marked.
func (d *Daemon) restoreIndex(ctx context.Context) error {
	known, err := d.files.read(ctx)
	if err != nil {
		return err
	}
	var kept []content.Item
	var lost []tapestry.GUID
	for g := range d.node.PublishedIn(content.App) {
		if len(known[g]) == 0 {
			d.log.Error("file record is missing, so the file is no longer served; publish it again", "guid", g.String())
			lost = append(lost, g)
			continue
		}
		for _, item := range known[g] {
			d.index.Put(item)
		}
		kept = append(kept, known[g][0])
		delete(known, g)
	}
	if err := d.restoreSuspended(ctx, known); err != nil {
		return err
	}
	go d.warnUnservable(kept)
	if len(lost) > 0 {
		go d.withdrawLost(lost)
	}
	if len(kept) == 0 && len(known) > 0 { // keep the records: they may belong to a node key that was lost
		d.log.Warn("found records of files that this node does not publish, because publishing failed or its key was lost: publish them again, or restore the key", "files", len(known))
		return nil
	}
	var never []content.Item
	for _, items := range known {
		never = append(never, items...)
	}
	return d.files.remove(ctx, never)
}

// restoreSuspended moves the files of marked objects from unpublished to the file index. The first
// sweep resumes the suspended ones that can be served.
func (d *Daemon) restoreSuspended(ctx context.Context, unpublished map[tapestry.GUID][]content.Item) error {
	marks, err := d.files.readMarks(ctx)
	if err != nil {
		return err
	}
	var obsolete []tapestry.GUID
	for g, state := range marks { // unordered: the objects are independent
		if len(unpublished[g]) == 0 {
			obsolete = append(obsolete, g)
			continue
		}
		for _, item := range unpublished[g] {
			d.index.Put(item)
		}
		d.watch.set([]tapestry.GUID{g}, state)
		delete(unpublished, g)
	}
	return d.files.unmark(ctx, obsolete)
}

// withdrawLost waits until the node has joined and then withdraws the objects whose file records
// are missing, except those that were published again in the meantime.
func (d *Daemon) withdrawLost(gs []tapestry.GUID) {
	ctx := context.Background() // closing the node aborts the calls below
	err := d.node.WaitReady(ctx)
	if err == nil {
		err = d.lockFiles(ctx)
	}
	if err == nil {
		defer d.unlockFiles()
		gs = slices.DeleteFunc(gs, d.index.Has)
		_, err = d.node.UnpublishObjects(ctx, content.App, slices.Values(gs))
	}
	if err != nil && !errors.Is(err, tapestry.ErrClosed) {
		d.log.Warn("could not withdraw some objects with missing file records; will retry at the next start", "error", err)
	}
}

// warnUnservable logs the files that cannot be served. It runs in the background and is never
// waited for, because a disk may be slow or hang.
func (d *Daemon) warnUnservable(files []content.Item) {
	for _, item := range files {
		if _, err := d.index.Size(item.GUID); err != nil {
			d.log.Warn("published file cannot be served", "guid", item.GUID.String(), "file", item.Name, "error", err)
		}
	}
}

// lockFiles serializes the requests that publish or withdraw files. Each updates the node, the file
// index and the file store in separate steps, which must not interleave.
func (d *Daemon) lockFiles(ctx context.Context) error {
	select {
	case d.filesSem <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (d *Daemon) unlockFiles() { <-d.filesSem }

// drop removes withdrawn objects from the file index and deletes their records. If the deletion
// fails, restoreIndex retries it at the next start.
func (d *Daemon) drop(guids []tapestry.GUID) {
	d.watch.set(guids, notSuspended)
	var items []content.Item
	for _, g := range guids {
		items = append(items, d.index.Drop(g)...)
	}
	ctx, cancel := context.WithTimeout(context.Background(), tapestry.DefaultTimeout)
	defer cancel()
	if err := d.files.remove(ctx, items); err != nil && !errors.Is(err, context.Canceled) {
		d.log.Warn("could not delete the records of withdrawn files", "error", err)
	}
}
