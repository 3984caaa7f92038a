package ldbstore

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"slices"

	logging "github.com/ipfs/go-log/v2"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

var logger = logging.Logger("tapestry/net")

// recoverFiles prepares the database in dir for use.
//
// It rebuilds the manifest, the list of files, if that is damaged. LevelDB would accept a truncated
// one, and delete or overwrite the tables that it omits.
//
// It also converts the write-ahead log to a table. The session that does so never deletes that
// table, from which a later rebuild would restore deleted keys.
func recoverFiles(dir string) error {
	v, err := openView(dir)
	if err != nil {
		return err
	}
	if err := v.Close(); err != nil || (!v.damaged && logBytes(dir) == 0) {
		return err
	}
	open := leveldb.OpenFile
	if v.damaged {
		open = leveldb.RecoverFile
	}
	db, err := open(dir, nil)
	if err != nil {
		return err
	}
	if v.damaged {
		logger.Warnw("the datastore was damaged, and has been rebuilt from its remaining files: check what this node publishes", "path", dir)
	}
	return db.Close()
}

// logBytes returns the size of the write-ahead logs in dir.
func logBytes(dir string) (size int64) {
	entries, _ := os.ReadDir(dir) // Opening the database reports the error.
	for _, e := range entries {
		if info, err := e.Info(); err == nil && filepath.Ext(e.Name()) == ".log" {
			size += info.Size()
		}
	}
	return size
}

// manifestIsStale reports whether a database has tables, but not the write-ahead log that its
// manifest refers to. LevelDB deletes a log only after it has recorded the next one.
func manifestIsStale(disk storage.Storage) bool {
	tables, _ := disk.List(storage.TypeTable) // Opening the database reports the errors.
	logs, _ := disk.List(storage.TypeJournal)
	current, err := disk.GetMeta()
	if err != nil || len(tables) == 0 {
		return false
	}
	manifest, err := disk.Open(current)
	if err != nil {
		return false
	}
	defer manifest.Close()
	return !slices.Contains(logs, storage.FileDesc{Type: storage.TypeJournal, Num: lastLogNumber(manifest)})
}

// lastLogNumber returns the number of the write-ahead log in the last record that has one.
func lastLogNumber(manifest io.Reader) (last int64) {
	// These are the first two fields of a record. Both are optional.
	const comparerField, logNumberTag = "\x01\x1aleveldb.BytewiseComparator", 2
	records := journal.NewReader(manifest, nil, false, true)
	for {
		r, err := records.Next()
		if err != nil {
			return last
		}
		record, err := io.ReadAll(r)
		record = bytes.TrimPrefix(record, []byte(comparerField))
		if err == nil && len(record) > 0 && record[0] == logNumberTag {
			number, _ := binary.Uvarint(record[1:])
			last = int64(number)
		}
	}
}
