package download

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// downloadFunc is a Daemon that has only the method Download.
type downloadFunc struct {
	Daemon
	f func(control.DownloadRequest, func(control.Frame) error) error
}

func (d downloadFunc) Download(_ context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	return d.f(q, emit)
}

func versionOf(data []byte, size int64) folder.Version {
	return folder.Version{Manifest: fmt.Appendf(nil, "tapestry folder 1\nf file %d %x\n", size, sha256.Sum256(data))}
}

func TestTooLargeForDisk(t *testing.T) {
	const size = 1 << 59
	dir, data := t.TempDir(), bytes.Repeat([]byte{1}, transfer.ChunkSize)
	check := func(what string, err error) {
		if left, _ := os.ReadDir(dir); !errors.Is(err, syscall.ENOSPC) || len(left) > 0 {
			t.Errorf("%s: %v, leaving %v", what, err, left)
		}
	}
	for _, f := range []control.Frame{
		{Size: size, Offset: size - transfer.ChunkSize, Data: data, Verified: true},
		{Size: size, Data: data},
	} {
		d := downloadFunc{f: func(_ control.DownloadRequest, emit func(control.Frame) error) error {
			return emit(f)
		}}
		_, err := getter(d).ToDir(t.Context(), tapestry.GUID{1}, Destination{Dir: dir})
		check("file", err)
	}
	_, err := getter(&fakeDaemon{}).ToFolder(t.Context(), versionOf(data, size), dir, folder.Options{})
	check("folder", err)
}

func TestFolderIsLocked(t *testing.T) {
	dir, data := t.TempDir(), []byte("content")
	restore := func(d Daemon) error {
		_, err := getter(d).ToFolder(t.Context(), versionOf(data, int64(len(data))), dir, folder.Options{})
		return err
	}
	good := &fakeDaemon{data: data, budget: 9}
	err := restore(downloadFunc{f: func(control.DownloadRequest, func(control.Frame) error) error {
		if err := restore(good); err == nil || !strings.Contains(err.Error(), "another download") {
			t.Errorf("a concurrent download: %v", err)
		}
		return syscall.EIO
	}})
	if !errors.Is(err, syscall.EIO) {
		t.Fatalf("the first download: %v", err)
	}
	err = restore(good)
	if got, _ := os.ReadFile(filepath.Join(dir, "file")); err != nil || !bytes.Equal(got, data) {
		t.Errorf("a later download: %q, %v", got, err)
	}
}
