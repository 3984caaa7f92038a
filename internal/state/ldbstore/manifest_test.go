package ldbstore

import (
	"slices"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// recordingStorage records when LevelDB syncs a manifest (the list of a database's files) and when
// it makes one current.
type recordingStorage struct {
	storage.Storage
	events []string
}

type recordingWriter struct {
	storage.Writer
	synced func()
}

func (s *recordingStorage) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := s.Storage.Create(fd)
	if fd.Type != storage.TypeManifest {
		return w, err
	}
	return recordingWriter{w, func() { s.events = append(s.events, "synced") }}, err
}

func (w recordingWriter) Sync() error {
	w.synced()
	return w.Writer.Sync()
}

func (s *recordingStorage) SetMeta(fd storage.FileDesc) error {
	s.events = append(s.events, "current")
	return s.Storage.SetMeta(fd)
}

// goleveldb v1.0.0, which go-ds-leveldb requires, switches to a new manifest before syncing it, so
// a power failure at that moment loses the whole datastore. This test guards against a downgrade.
func TestManifestIsSyncedBeforeUse(t *testing.T) {
	s := &recordingStorage{Storage: storage.NewMemStorage()}
	db, err := leveldb.Open(s, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if want := []string{"synced", "current"}; len(s.events) < 2 || !slices.Equal(s.events[:2], want) {
		t.Errorf("%v, want %v first", s.events, want)
	}
}
