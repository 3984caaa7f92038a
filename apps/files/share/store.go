package share

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// A store persists what is shared. The files themselves stay where they are, and the node's own
// journal records which objects are published.
//
//	datastore  /daemon/NETWORK/files/GUID/HASH  a fileRecord; HASH is that of the file's path
//	datastore  /daemon/NETWORK/suspended/GUID   the mark of an object that is not published
//	datastore  /daemon/NETWORK/shares/HASH      a shareRecord; HASH is that of the folder's path
//	datastore  /daemon/NETWORK/mounts/HASH      empty; HASH is that of a mount point's path
//	datastore  /daemon/NETWORK/roots/HASH       empty; HASH is that of a published directory's path
//	disk       STATE/folders/HASH               the folder's manifest
//	disk       STATE/folders/HASH.dir           the folder's path, if an earlier release has shared it
//
// A file's record is written before it is published, and deleted after it is withdrawn. A manifest
// is published as a file, so it has a record too.
type store struct {
	records  datastore.Batching
	marks    datastore.Batching
	shares   datastore.Batching
	mounts   datastore.Batching
	roots    datastore.Batching
	stateDir string
}

// fileRecord is the stored form of one file.
type fileRecord struct {
	Path      string        `json:"path"`
	Bytes     []byte        `json:"bytes,omitempty"` // the raw path if it is not valid UTF-8, which JSON cannot represent
	Size      int64         `json:"size"`
	Changed   time.Time     `json:"changed"` // modification time
	SHA256    []byte        `json:"sha256,omitempty"`
	Inode     content.Inode `json:"inode,omitzero"`      // see hashCache
	Unmounted uint32        `json:"unmounted,omitempty"` // see Service.unmountedAbove
}

// recordOf returns the record for an item.
func recordOf(i content.Item) fileRecord {
	f := fileRecord{Path: i.Name, Size: i.Size, Changed: i.Changed(), SHA256: i.SHA256, Inode: i.Inode(), Unmounted: i.Unmounted}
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

func newStore(ds datastore.Batching, network, stateDir string) *store {
	part := func(name string) datastore.Batching {
		return namespace.Wrap(ds, datastore.NewKey("/daemon/"+network+"/"+name))
	}
	return &store{
		records:  part("files"),
		marks:    part("suspended"),
		shares:   part("shares"),
		mounts:   part("mounts"),
		roots:    part("roots"),
		stateDir: stateDir,
	}
}

// objectKey is the key prefix shared by all files with the same content. Any of them can serve the
// object.
func objectKey(g tapestry.GUID) datastore.Key { return datastore.NewKey(g.String()) }

func fileKey(i content.Item) datastore.Key {
	return objectKey(i.GUID).ChildString(tapestry.GUIDFromBytes([]byte(i.Name)).String())
}

// write stores records for items.
func (s *store) write(ctx context.Context, items []content.Item) error {
	return commit(ctx, s.records, func(b datastore.Batch) error { return s.put(ctx, b, items) })
}

// remove deletes the records of items.
func (s *store) remove(ctx context.Context, items []content.Item) error {
	if len(items) == 0 {
		return nil
	}
	return s.replace(ctx, items, nil)
}

// replace deletes the records of old. Earlier versions stored one record per object, which is
// replaced with records of the object's remaining files in the same batch.
func (s *store) replace(ctx context.Context, old, remaining []content.Item) error {
	perObject := map[tapestry.GUID]bool{}
	for _, g := range distinctGUIDs(remaining) {
		has, err := s.records.Has(ctx, objectKey(g))
		perObject[g] = has || err != nil
	}
	var items []content.Item
	for _, i := range remaining {
		if !perObject[i.GUID] {
			continue
		}
		// Changed may be the time at which the file was found to differ. Unless the file is known to
		// match, store no time, so that it is hashed after a restart.
		changed := i.Changed()
		inode := i.Inode()
		if inode == (content.Inode{}) {
			changed = time.Time{}
		}
		items = append(items, snapshot(osFS{}, i, changed, inode)) // a copy that checks cannot change
	}
	return commit(ctx, s.records, func(b datastore.Batch) error {
		for _, i := range old {
			if err := errors.Join(b.Delete(ctx, fileKey(i)), b.Delete(ctx, objectKey(i.GUID))); err != nil {
				return err
			}
		}
		return s.put(ctx, b, items)
	})
}

func (s *store) put(ctx context.Context, b datastore.Batch, items []content.Item) error {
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

// markValues has the value of each kind of mark.
var markValues = []string{inTransition: "pending", suspended: "", unannounced: "unannounced"}

// mark records that objects are not published, and why.
func (s *store) mark(ctx context.Context, guids []tapestry.GUID, state suspension) error {
	value := []byte(markValues[state])
	return s.updateMarks(ctx, guids, func(b datastore.Batch, key datastore.Key) error { return b.Put(ctx, key, value) })
}

// unmark reverts mark.
func (s *store) unmark(ctx context.Context, guids []tapestry.GUID) error {
	return s.updateMarks(ctx, guids, func(b datastore.Batch, key datastore.Key) error { return b.Delete(ctx, key) })
}

func (s *store) updateMarks(ctx context.Context, guids []tapestry.GUID, update func(datastore.Batch, datastore.Key) error) error {
	if len(guids) == 0 {
		return nil
	}
	return commit(ctx, s.marks, func(b datastore.Batch) error {
		for _, g := range guids {
			if err := update(b, objectKey(g)); err != nil {
				return err
			}
		}
		return nil
	})
}

// readMarks returns the suspended and the unannounced objects.
func (s *store) readMarks(ctx context.Context) (map[tapestry.GUID]suspension, error) {
	marks := map[tapestry.GUID]suspension{}
	for entry, err := range datastore.QueryIter(ctx, s.marks, query.Query{}) {
		if err != nil {
			return nil, fmt.Errorf("%w: files: %w", tapestry.ErrDatastore, err)
		}
		if g, err := tapestry.ParseID(datastore.NewKey(entry.Key).BaseNamespace()); err == nil {
			marks[g] = suspended
			if i := slices.Index(markValues, string(entry.Value)); i > 0 {
				marks[g] = suspension(i)
			}
		}
	}
	return marks, nil
}

func commit(ctx context.Context, ds datastore.Batching, fill func(datastore.Batch) error) error {
	b, err := ds.Batch(ctx)
	if err == nil {
		err = fill(b)
	}
	if err == nil {
		err = b.Commit(ctx)
	}
	if err == nil {
		err = ds.Sync(ctx, datastore.NewKey("/"))
	}
	if err != nil {
		return fmt.Errorf("%w: files: %w", tapestry.ErrDatastore, err)
	}
	return nil
}

// read returns all stored files, grouped by object.
func (s *store) read(ctx context.Context) (map[tapestry.GUID][]content.Item, error) {
	all := map[tapestry.GUID][]content.Item{}
	for entry, err := range datastore.QueryIter(ctx, s.records, query.Query{}) {
		if err != nil {
			return nil, fmt.Errorf("%w: files: %w", tapestry.ErrDatastore, err)
		}
		key := datastore.NewKey(entry.Key)
		g, err := tapestry.ParseID(key.List()[0])
		var r fileRecord
		if err == nil {
			err = json.Unmarshal(entry.Value, &r)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: file %s is corrupt: %w", tapestry.ErrDatastore, entry.Key, err)
		}
		item := content.Item{GUID: g, SHA256: r.SHA256, Name: r.path(key), Size: r.Size, Unmounted: r.Unmounted}
		all[g] = append(all[g], snapshot(osFS{}, item, r.Changed, r.Inode))
	}
	return all, nil
}
