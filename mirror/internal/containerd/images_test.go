package containerd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"go.etcd.io/bbolt"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newContainerd returns a database that stays locked, as containerd's does, and a view of it.
func newContainerd(t *testing.T) (*bbolt.DB, *Images) {
	im := Open(filepath.Join(t.TempDir(), blobsPath)+"/", t.TempDir())
	if err := os.MkdirAll(filepath.Dir(im.path), 0o700); err != nil {
		t.Fatal(err)
	}
	db := must(bbolt.Open(im.path, 0o600, &bbolt.Options{NoSync: true, NoGrowSync: true}))
	t.Cleanup(func() { db.Close() })
	return db, im
}

func target(content string) ocispec.Descriptor {
	return ocispec.Descriptor{MediaType: ocispec.MediaTypeImageIndex, Digest: digest.FromString(content), Size: int64(len(content))}
}

// tag stores images with the given names in one transaction.
func tag(t *testing.T, db *bbolt.DB, namespace string, desc ocispec.Descriptor, names ...string) {
	t.Helper()
	err := db.Update(func(tx *bbolt.Tx) (err error) {
		for _, name := range names {
			b := must(tx.CreateBucketIfNotExists([]byte("v1")))
			for _, key := range []string{namespace, "images", name, "target"} {
				b = must(b.CreateBucketIfNotExists([]byte(key)))
			}
			err = errors.Join(err, b.Put([]byte("digest"), []byte(desc.Digest)),
				b.Put([]byte("mediatype"), []byte(desc.MediaType)), b.Put([]byte("size"), binary.AppendVarint(nil, desc.Size)))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func manyNames() (names []string) {
	for i := range 400 {
		names = append(names, fmt.Sprint("reg.test/app:", i))
	}
	return names
}

func TestOpenOtherDirectory(t *testing.T) {
	if im := Open("/home/amy/.cache/huggingface/hub", t.TempDir()); im != nil {
		t.Errorf("got a view of %s", im.path)
	}
}

func TestTagsWithoutDatabase(t *testing.T) {
	if tags, err := Open(filepath.Join(t.TempDir(), blobsPath), t.TempDir()).Tags(); len(tags) > 0 || err != nil {
		t.Errorf("got %v, %v", tags, err)
	}
}

func TestTagsOfAllNamespaces(t *testing.T) {
	db, im := newContainerd(t)
	tag(t, db, "default", target("default"), "reg.test/all:1", "reg.test/default:1")
	tag(t, db, "k8s.io", target("kubernetes"), "reg.test/all:1")
	tag(t, db, "moby", target("moby"), "reg.test/all:1", "reg.test/moby:1")
	tag(t, db, "moby", ocispec.Descriptor{Digest: "sha256:../../etc"}, "reg.test/invalid:1")
	want := map[string]ocispec.Descriptor{
		"reg.test/all:1": target("kubernetes"), "reg.test/default:1": target("default"), "reg.test/moby:1": target("moby"),
	}
	if got := must(im.Tags()); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if left := must(os.ReadDir(im.tempDir)); len(left) > 0 {
		t.Errorf("the copy was left behind: %v", left)
	}
}

func TestTagsRereadsOnlyAfterChange(t *testing.T) {
	db, im := newContainerd(t)
	const name = "reg.test/app:1"
	tag(t, db, "default", target("old"), name)
	must(im.Tags())
	if err := os.Remove(im.tempDir); err != nil { // further copies fail
		t.Fatal(err)
	}
	if _, err := im.Tags(); err != nil {
		t.Errorf("an unchanged database was copied: %v", err)
	}
	tag(t, db, "default", target("new"), name)
	if tags, err := im.Tags(); err == nil || tags[name].Digest != target("old").Digest {
		t.Errorf("got %v, %v, want the previous result and an error", tags, err)
	}
	im.tempDir = t.TempDir()
	if tags := must(im.Tags()); tags[name].Digest != target("new").Digest {
		t.Errorf("got %v after the change", tags)
	}
}

// interleaved calls write before each read of the first byte past the header.
type interleaved struct {
	io.ReaderAt
	write func()
}

func (r interleaved) ReadAt(p []byte, off int64) (int, error) {
	if off == headerSize {
		r.write()
	}
	return r.ReaderAt.ReadAt(p, off)
}

func TestCopyDuringCommits(t *testing.T) {
	for _, busyAttempts := range []int{1, maxCopyAttempts} {
		db, im := newContainerd(t)
		names, commits := manyNames(), 0
		commit := func() {
			commits++
			tag(t, db, "default", target(fmt.Sprint(commits)), names...)
		}
		commit()
		live, snapshot := must(os.Open(im.path)), must(os.CreateTemp(im.tempDir, ""))
		defer live.Close()
		defer snapshot.Close()
		attempts := 0
		_, err := copyConsistent(snapshot, interleaved{live, func() {
			attempts++
			if attempts <= busyAttempts {
				commit()
				commit() // reuses the pages that the copied header refers to
			}
		}})
		if errors.Is(err, errBusy) != (busyAttempts == maxCopyAttempts) {
			t.Fatalf("commits during %d attempts: %v", busyAttempts, err)
		}
		if err != nil {
			continue
		}
		if attempts != busyAttempts+1 {
			t.Fatalf("%d attempts, want %d", attempts, busyAttempts+1)
		}
		tags := must(readTags(snapshot))
		for _, name := range names {
			if tags[name].Digest != target(fmt.Sprint(commits)).Digest {
				t.Fatalf("commits during %d attempts: %s is not that of the last commit", busyAttempts, name)
			}
		}
	}
}

func TestTagsOfDamagedDatabase(t *testing.T) {
	db, im := newContainerd(t)
	tag(t, db, "default", target("app"), manyNames()...)
	db.Close()
	good, metaPages := must(os.ReadFile(im.path)), 2*os.Getpagesize()
	for name, content := range map[string][]byte{
		"not a database": []byte("hello"),
		"truncated":      good[:metaPages],
		"zeroed":         append(good[:metaPages:metaPages], make([]byte, len(good)-metaPages)...),
	} {
		if err := os.WriteFile(im.path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		if tags, err := im.Tags(); err == nil {
			t.Errorf("%s: got %d tags and no error", name, len(tags))
		}
	}
}
