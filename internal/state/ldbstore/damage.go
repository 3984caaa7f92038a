package ldbstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"syscall"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	leveldb "github.com/ipfs/go-ds-leveldb"
	goleveldb "github.com/syndtr/goleveldb/leveldb"
	ldberrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// ErrDamaged means that some records of a database cannot be read.
var ErrDamaged = errors.New("the datastore is damaged: restore it from a backup, or move it away and publish again")

// A querier reports the error that ends a query. go-ds-leveldb takes it for the end of the results.
type querier struct {
	db      *goleveldb.DB
	closeMu sync.RWMutex // held for each step of a query, during which db must not be closed
}

// A levelDB is a database whose queries come from a querier.
type levelDB struct {
	*leveldb.Datastore
	querier
}

// probeKey is never set, so deleting it is a write without an effect.
var probeKey = datastore.NewKey("/probe")

// Close implements io.Closer. It adds a record to the log, so that damage to the last real one does
// not pass for a crash.
func (d *levelDB) Close() error {
	d.closeMu.Lock()
	defer d.closeMu.Unlock()
	_ = d.Delete(context.Background(), probeKey) // Nothing is lost without it.
	return d.Datastore.Close()
}

// Query implements datastore.Read.
func (d *querier) Query(_ context.Context, q query.Query) (query.Results, error) {
	prefix := bytes.TrimSuffix(datastore.NewKey(q.Prefix).Bytes(), []byte("/"))
	d.closeMu.RLock()
	defer d.closeMu.RUnlock()
	// A cached block would hide later damage on the disk.
	i := d.db.NewIterator(util.BytesPrefix(append(prefix, '/')), &opt.ReadOptions{DontFillCache: true})
	ended := false
	next := func() (r query.Result, ok bool) {
		d.closeMu.RLock()
		defer d.closeMu.RUnlock()
		if ended {
			return r, false
		}
		ended = !i.Next()
		if ended {
			r.Error = i.Error()
			if ldberrors.IsCorrupted(r.Error) || errors.Is(r.Error, syscall.EIO) {
				r.Error = fmt.Errorf("%w: %w", r.Error, ErrDamaged)
			}
			return r, r.Error != nil
		}
		r.Entry = query.Entry{Key: string(i.Key()), Size: len(i.Value())}
		if !q.KeysOnly {
			r.Value = append([]byte{}, i.Value()...)
		}
		return r, true
	}
	rest := q
	rest.Prefix = ""
	if slices.Equal(q.Orders, []query.Order{query.OrderByKey{}}) { // Sorting would load all results.
		rest.Orders = nil
	}
	return query.NaiveQueryApply(rest, query.ResultsFromIterator(q, query.Iterator{Next: next, Close: func() error {
		d.closeMu.RLock()
		defer d.closeMu.RUnlock()
		i.Release()
		return nil
	}})), nil
}

// Verify reads all records of a database, and returns the error that prevents that.
func Verify(ctx context.Context, db datastore.Read) error {
	for _, err := range datastore.QueryIter(ctx, db, query.Query{KeysOnly: true}) {
		if err != nil {
			return err
		}
	}
	return nil
}

// checkLogs returns an error if a write-ahead log has an intact record after a damaged one, which
// LevelDB would skip. Each write is synced, so a crash can damage only the last record.
func checkLogs(disk storage.Storage) error {
	logs, _ := disk.List(storage.TypeJournal) // Opening the database reports the errors.
	for _, log := range logs {
		if f, err := disk.Open(log); err == nil && hasGap(f) {
			return fmt.Errorf("checksum mismatch in %v: %w, or empty that file to lose only the changes in it", log, ErrDamaged)
		}
	}
	return nil
}

// The blocks of a log consist of chunks. A chunk's header has a checksum, a length and a type.
const (
	logBlockSize    = 32 << 10
	chunkHeaderSize = 7
	firstChunk      = 2 // This type and the one below it begin a record.
)

// hasGap does the work of checkLogs for one log, which it closes. LevelDB's own reader would skip
// the rest of a damaged block, which may be the whole log.
func hasGap(log io.ReadCloser) bool {
	defer log.Close()
	damaged := false
	for block := make([]byte, logBlockSize); ; {
		n, err := io.ReadFull(log, block)
		for b := block[:n]; len(b) >= chunkHeaderSize; {
			size := chunkHeaderSize + int(binary.LittleEndian.Uint16(b[4:]))
			isChunk := b[6] >= 1 && b[6] <= 4 && size <= len(b) && util.NewCRC(b[6:size]).Value() == binary.LittleEndian.Uint32(b)
			if !isChunk {
				damaged = true
				size = 1
			} else if damaged && b[6] <= firstChunk {
				return true
			}
			b = b[size:]
		}
		if err != nil {
			return false
		}
	}
}
