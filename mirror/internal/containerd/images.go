// Package containerd reads image names from containerd's metadata database, so that a mirror can
// serve imported images by tag. It needs only read access to the database file, unlike containerd's
// API socket, which grants control of the host. The layout is the same in containerd 1.6 to 2.x.
package containerd

import (
	"bytes"
	_ "crypto/sha256" // go-digest accepts only the algorithms that are linked in
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"go.etcd.io/bbolt"
)

// Paths relative to containerd's root directory.
const (
	blobsPath    = "io.containerd.content.v1.content/blobs/sha256"
	databasePath = "io.containerd.metadata.v1.bolt/meta.db"
)

// kubernetesNamespace takes precedence if several namespaces have an image of the same name.
const kubernetesNamespace = "k8s.io"

// Images is a view of the images of one containerd. It is safe for concurrent use.
type Images struct {
	path    string // of the database
	tempDir string

	mu     sync.Mutex
	header []byte // of the database when tags was read
	tags   map[string]ocispec.Descriptor
}

// Open returns the images of the containerd whose content store has the blob directory blobDir, or
// nil if blobDir is not such a directory. Temporary copies of the database are made in tempDir.
// Open does not access any file, because containerd may be installed later.
func Open(blobDir, tempDir string) *Images {
	root := filepath.Join(blobDir, "..", "..", "..")
	if filepath.Join(root, blobsPath) != filepath.Clean(blobDir) {
		return nil
	}
	return &Images{path: filepath.Join(root, databasePath), tempDir: tempDir}
}

// Tags returns the target of each image in all namespaces, by its name in containerd, such as
// "docker.io/library/alpine:3.20". The caller must not modify the map. The database is parsed only
// if it has changed, and a missing one has no images. On error, Tags returns the previous result
// too.
func (im *Images) Tags() (map[string]ocispec.Descriptor, error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	err := im.refresh()
	if err != nil {
		err = fmt.Errorf("read containerd's images from %s: %w", im.path, err)
	}
	return im.tags, err
}

func (im *Images) refresh() error {
	live, err := os.Open(im.path)
	if errors.Is(err, fs.ErrNotExist) {
		im.header, im.tags = nil, nil
		return nil
	}
	if err != nil {
		return err
	}
	defer live.Close()
	header, err := readHeader(live)
	if err != nil || bytes.Equal(header, im.header) {
		return err
	}
	snapshot, err := os.CreateTemp(im.tempDir, "containerd-*.db")
	if err != nil {
		return err
	}
	// The database has the environment of containers, so the copy must not outlive a crash.
	if os.Remove(snapshot.Name()) != nil {
		defer os.Remove(snapshot.Name()) // Windows cannot remove an open file
	}
	defer snapshot.Close()
	if header, err = copyConsistent(snapshot, live); err != nil {
		return err
	}
	tags, err := readTags(snapshot)
	if err != nil {
		return err
	}
	im.header, im.tags = header, tags
	return nil
}

// readTags parses a copy of the database.
func readTags(snapshot *os.File) (tags map[string]ocispec.Descriptor, err error) {
	// bbolt maps the file into memory, and panics or faults if it is damaged.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("the database is damaged: %v", r)
		}
	}()
	db, err := bbolt.Open(snapshot.Name(), 0o600, &bbolt.Options{
		ReadOnly: true,
		OpenFile: func(string, int, fs.FileMode) (*os.File, error) { return snapshot, nil },
	})
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tags = map[string]ocispec.Descriptor{}
	return tags, db.View(func(tx *bbolt.Tx) error {
		namespaces := tx.Bucket([]byte("v1"))
		if namespaces == nil {
			return nil
		}
		return namespaces.ForEachBucket(func(name []byte) error {
			return addImages(tags, namespaces.Bucket(name), string(name) == kubernetesNamespace)
		})
	})
}

// addImages adds the images of a namespace to tags. It replaces existing entries only if override
// is set.
func addImages(tags map[string]ocispec.Descriptor, namespace *bbolt.Bucket, override bool) error {
	images := namespace.Bucket([]byte("images"))
	if images == nil {
		return nil
	}
	return images.ForEachBucket(func(name []byte) error {
		_, exists := tags[string(name)]
		target := images.Bucket(name).Bucket([]byte("target"))
		if target == nil || (exists && !override) {
			return nil
		}
		size, _ := binary.Varint(target.Get([]byte("size")))
		desc := ocispec.Descriptor{
			MediaType: string(target.Get([]byte("mediatype"))),
			Digest:    digest.Digest(target.Get([]byte("digest"))),
			Size:      size,
		}
		if desc.Digest.Validate() == nil {
			tags[string(name)] = desc
		}
		return nil
	})
}
