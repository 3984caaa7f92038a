package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/ipfs/boxo/blockservice"
	"github.com/ipfs/boxo/blockstore"
	unixfs "github.com/ipfs/boxo/ipld/unixfs/pb"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
)

func offlineStore() *store {
	return &store{blocks: blockservice.New(blockstore.NewBlockstore(datastore.NewMapDatastore()), nil)}
}

// The CID is that of "ipfs add -r --cid-version 1" in Kubo 0.40.
func TestImportMatchesKubo(t *testing.T) {
	const want = "bafybeifrfjfakzed2gl3pi62vkugmfgjcngxia3lehajlafl6og57ozp3u"
	dir := t.TempDir()
	err := os.Mkdir(filepath.Join(dir, "empty"), 0o700)
	for _, size := range []int{0, 1, chunkSize, chunkSize + 1, maxLinks * chunkSize, maxLinks*chunkSize + 1} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, fmt.Sprint(size)), make([]byte, size), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	s := offlineStore()
	root, err := s.importPath(t.Context(), dir)
	if err != nil || root.cid.String() != want {
		t.Fatalf("got %v, %v; want %s", root.cid, err, want)
	}
	out := filepath.Join(t.TempDir(), "out")
	if err := s.export(t.Context(), root.cid, out); err != nil || !sameFiles(t, dir, out) {
		t.Errorf("the exported files differ; error: %v", err)
	}
}

func TestExportRejectsInvalidNames(t *testing.T) {
	s := offlineStore()
	file, err := s.put(t.Context(), cid.Raw, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, file.name = range []string{"", ".", "..", "../outside", "/absolute", "a/b"} {
		dir, err := s.putNode(t.Context(), &unixfs.Data{Type: unixfs.Data_Directory.Enum()}, []link{file})
		if err != nil {
			t.Fatal(err)
		}
		if s.export(t.Context(), dir.cid, filepath.Join(t.TempDir(), "out")) == nil {
			t.Errorf("%q: no error", file.name)
		}
	}
}
