package ldbstore

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"slices"

	"github.com/ipfs/go-datastore"
	"github.com/syndtr/goleveldb/leveldb"
	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// A view reads a database without modifying its directory. LevelDB's own read-only mode does not
// suffice: it fails on two write-ahead logs, which a failed attempt to open leaves behind.
type view struct {
	querier
	disk    storage.Storage
	damaged bool // the manifest does not describe the files, so the view has rebuilt it
}

// OpenView opens the database in dir for reading. No process may have it open for writing.
func OpenView(dir string) (Reader, error) { return openView(dir) }

// openView opens the database in dir. One that does not exist is empty.
func openView(dir string) (*view, error) {
	disk, err := storage.OpenFile(dir, true)
	if errors.Is(err, fs.ErrNotExist) {
		disk, err = storage.NewMemStorage(), nil
	}
	if err != nil {
		return nil, err
	}
	if err := checkLogs(disk); err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	// A compaction would move tables into memory.
	options := &opt.Options{DisableSeeksCompaction: true, CompactionL0Trigger: math.MaxInt32, CompactionTotalSize: math.MaxInt32}
	v := &view{disk: disk, damaged: manifestIsStale(disk)}
	if !v.damaged {
		v.db, err = leveldb.Open(copyOnWrite{storage.NewMemStorage(), disk}, options)
		v.damaged = ldberrors.IsCorrupted(err)
	}
	if v.damaged {
		v.db, err = leveldb.Recover(copyOnWrite{storage.NewMemStorage(), disk}, options)
	}
	if err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	return v, nil
}

// Close implements io.Closer.
func (v *view) Close() error {
	v.closeMu.Lock()
	defer v.closeMu.Unlock()
	return errors.Join(v.db.Close(), v.disk.Close())
}

// Get implements datastore.Read.
func (v *view) Get(_ context.Context, k datastore.Key) ([]byte, error) {
	value, err := v.db.Get(k.Bytes(), nil)
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil, datastore.ErrNotFound
	}
	return value, err
}

// Has implements datastore.Read.
func (v *view) Has(_ context.Context, k datastore.Key) (bool, error) { return v.db.Has(k.Bytes(), nil) }

// GetSize implements datastore.Read.
func (v *view) GetSize(ctx context.Context, k datastore.Key) (int, error) {
	return datastore.GetBackedSize(ctx, v, k)
}

// copyOnWrite is a storage that has the files of disk, and creates new ones in the embedded one.
// It serves to open a database once.
type copyOnWrite struct {
	storage.Storage
	disk storage.Storage
}

// GetMeta implements storage.Storage.
func (c copyOnWrite) GetMeta() (storage.FileDesc, error) { return c.disk.GetMeta() }

// List implements storage.Storage.
func (c copyOnWrite) List(types storage.FileType) ([]storage.FileDesc, error) {
	old, diskErr := c.disk.List(types)
	created, err := c.Storage.List(types)
	old = slices.DeleteFunc(old, func(fd storage.FileDesc) bool { return slices.Contains(created, fd) })
	return append(old, created...), errors.Join(diskErr, err)
}

// Open implements storage.Storage.
func (c copyOnWrite) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := c.Storage.Open(fd)
	if errors.Is(err, fs.ErrNotExist) {
		return c.disk.Open(fd)
	}
	return r, err
}

// Remove implements storage.Storage. It ignores the files of disk.
func (c copyOnWrite) Remove(fd storage.FileDesc) error {
	if err := c.Storage.Remove(fd); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
