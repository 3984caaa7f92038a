package share

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

func hashed(t *testing.T, name string) content.Item {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(name), 0o666); err != nil {
		t.Fatal(err)
	}
	item, err := content.Hash(osFS{}, path)
	if err != nil {
		t.Fatal(err)
	}
	return item
}

func TestFileStoreRoundTrip(t *testing.T) {
	store, a, b := datastore.NewMapDatastore(), hashed(t, "a"), hashed(t, "b")
	f := newStore(store, "main", "")
	if err := errors.Join(f.write(t.Context(), []content.Item{a, b}), f.remove(t.Context(), []content.Item{b})); err != nil {
		t.Fatal(err)
	}
	all, err := newStore(store, "main", "").read(t.Context())
	if err != nil || len(all) != 1 || len(all[a.GUID]) != 1 {
		t.Fatalf("%+v, %v", all, err)
	}
	got := all[a.GUID][0]
	if got.Name != a.Name || got.Size != 1 || got.Check() != nil {
		t.Errorf("%+v, %v", got, got.Check())
	}
	if err := os.WriteFile(a.Name, []byte("changed"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := got.Check(); err == nil {
		t.Error("a modified file passes Check")
	}
	if all, err := newStore(store, "other", "").read(t.Context()); err != nil || len(all) != 0 {
		t.Errorf("records of another network: %v, %v", all, err)
	}
}

// A non-UTF-8 name is restored both from current records and from old ones that lack the raw bytes.
func TestFileStoreKeepsNonUTF8Names(t *testing.T) {
	for name, lose := range map[string]bool{"caf\xe9": false, "caf\xe8": true, "caf\uFFFD": false} {
		if !utf8.ValidString(name) && (runtime.GOOS == "darwin" || runtime.GOOS == "windows") { // They cannot store it.
			continue
		}
		store, a := datastore.NewMapDatastore(), hashed(t, name)
		f := newStore(store, "main", "")
		err := f.write(t.Context(), []content.Item{a})
		if lose {
			old := fmt.Appendf(nil, `{"path":%q,"size":4,"changed":"2025-01-01T00:00:00Z"}`, strings.ToValidUTF8(a.Name, "\uFFFD"))
			err = errors.Join(err, f.records.Put(t.Context(), fileKey(a), old))
		}
		if err != nil {
			t.Fatal(err)
		}
		all, err := newStore(store, "main", "").read(t.Context())
		if err != nil || len(all[a.GUID]) != 1 || all[a.GUID][0].Name != a.Name {
			t.Errorf("%q: %+v, %v", a.Name, all, err)
		}
	}
}

func TestFileStoreKeepsDuplicateFiles(t *testing.T) {
	store, a, b := datastore.NewMapDatastore(), hashed(t, "a"), hashed(t, "a")
	// Earlier versions stored one record per object, in this form.
	old := fmt.Appendf(nil, `{"path":%q,"size":1,"changed":"2025-01-01T00:00:00Z"}`, a.Name)
	if err := store.Put(t.Context(), datastore.NewKey("/daemon/main/files/"+a.GUID.String()), old); err != nil {
		t.Fatal(err)
	}
	f := newStore(store, "main", "")
	if err := f.write(t.Context(), []content.Item{b}); err != nil {
		t.Fatal(err)
	}
	all, err := f.read(t.Context())
	if err != nil || len(all[a.GUID]) != 2 {
		t.Fatalf("%+v, %v", all, err)
	}
	if err := f.remove(t.Context(), all[a.GUID]); err != nil {
		t.Fatal(err)
	}
	if all, err := f.read(t.Context()); err != nil || len(all) != 0 {
		t.Errorf("records not deleted: %+v, %v", all, err)
	}
}

// Withdrawing a file must keep another file with the same content, even if that file has only an
// old record under the object's key.
func TestFileStoreReplaceMigratesOldRecord(t *testing.T) {
	store, a, b := datastore.NewMapDatastore(), hashed(t, "a"), hashed(t, "a")
	old := fmt.Appendf(nil, `{"path":%q,"size":1,"changed":"2025-01-01T00:00:00Z"}`, a.Name)
	f := newStore(store, "main", "")
	if err := errors.Join(f.records.Put(t.Context(), objectKey(a.GUID), old), f.write(t.Context(), []content.Item{b})); err != nil {
		t.Fatal(err)
	}
	if err := f.replace(t.Context(), []content.Item{b}, []content.Item{a}); err != nil {
		t.Fatal(err)
	}
	all, err := f.read(t.Context())
	if err != nil || len(all[a.GUID]) != 1 || all[a.GUID][0].Name != a.Name {
		t.Errorf("%+v, %v", all, err)
	}
}

func TestFileStoreReportsCorruptRecord(t *testing.T) {
	a := hashed(t, "a")
	for _, value := range []string{"", `{"path":"/x","si`, "[]"} {
		store := datastore.NewMapDatastore()
		key := datastore.NewKey("/daemon/main/files/" + a.GUID.String())
		if err := store.Put(t.Context(), key, []byte(value)); err != nil {
			t.Fatal(err)
		}
		_, err := newStore(store, "main", "").read(t.Context())
		if !errors.Is(err, tapestry.ErrDatastore) || !strings.Contains(err.Error(), a.GUID.String()+" is corrupt") {
			t.Errorf("%q: %v", value, err)
		}
	}
}

// fullStore is a datastore on a full disk.
type fullStore struct{ *datastore.MapDatastore }

var errFull = errors.New("no space left on device")

func (fullStore) Batch(context.Context) (datastore.Batch, error) { return nil, errFull }

func TestFileStoreReportsWriteError(t *testing.T) {
	err := newStore(fullStore{datastore.NewMapDatastore()}, "main", "").write(t.Context(), []content.Item{hashed(t, "a")})
	if !errors.Is(err, tapestry.ErrDatastore) || !errors.Is(err, errFull) {
		t.Errorf("%v", err)
	}
}
