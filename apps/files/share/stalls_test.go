package share

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

func TestStallGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mount, repaired := filepath.FromSlash("/mnt/remote"), make(chan struct{})
		g := &stallGuard{probe: func(path string) {
			if localpath.Within(path, mount) {
				<-repaired
			}
		}}
		expect := func(path string, size int64, takes time.Duration, want error, within time.Duration) {
			t.Helper()
			began := time.Now()
			err := g.do(filepath.FromSlash(path), size, func() error {
				select {
				case <-time.After(takes):
				case <-repaired:
				}
				return nil
			})
			if took := time.Since(began); !errors.Is(err, want) || took > within {
				t.Errorf("%s: %v after %v; want %v within %v", path, err, took, want, within)
			}
		}
		expect("/mnt/remote/a/b", 0, time.Hour, errStalled, diagnoseAfter+probeTimeout)
		expect("/mnt/remote/c", 0, time.Hour, errStalled, 0)
		expect("/mnt/remote2/slow", 0, fileTimeout-time.Second, nil, fileTimeout)
		expect("/large", 1<<30, 10*time.Minute, nil, 10*time.Minute)
		expect("/bad", 0, time.Hour, errStalled, fileTimeout+diagnoseAfter)
		expect("/good", 0, 0, nil, 0)
		if all := g.conditions(); len(all) != 2 || all[1].Subject != mount {
			t.Errorf("conditions: %v", all)
		}
		close(repaired)
		synctest.Wait()
		expect("/mnt/remote/c", 0, 0, nil, 0)
		if all := g.conditions(); all != nil {
			t.Errorf("after the repair: %v", all)
		}
	})
}

// A failingFS cannot open any file.
type failingFS struct {
	osFS
	err error
}

func (f failingFS) Open(name string) (fs.File, error) {
	return nil, &fs.PathError{Op: "open", Path: name, Err: f.err}
}

func TestOnlyErrorsOfTheFileWithdrawIt(t *testing.T) {
	for cause, want := range map[error][]string{
		syscall.EMFILE: {"a"}, syscall.ENFILE: {"a"}, syscall.ENOMEM: {"a"}, errStalled: {"a"}, syscall.EIO: nil, syscall.EACCES: nil,
	} {
		t.Run(fmt.Sprint(cause), func(t *testing.T) {
			f := newFileFixture(t)
			f.write("a", "a", longAgo)
			f.publish()
			item := f.s.index.Items()[0]
			f.s.index.Put(content.Restored(failingFS{err: cause}, item, item.Changed()))
			f.s.sweep(t.Context())
			f.want(want...)
		})
	}
}
