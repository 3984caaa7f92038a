package daemon

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// progressFS is the file system that one request hashes files from. It reports the bytes read, and
// aborts reads, even within a large file, when the request is canceled.
type progressFS struct {
	fs.StatFS
	ctx    context.Context
	report func(control.Progress) // nil if the client did not ask for progress
	done   control.Progress
}

func newProgressFS(ctx context.Context, disk fs.StatFS, paths []string) *progressFS {
	r := &progressFS{StatFS: disk, ctx: ctx, report: control.Watched(ctx), done: control.Progress{Stage: "reading", Bytes: true}}
	if r.report != nil {
		r.done.Total = sizeOf(ctx, paths)
	}
	return r
}

// sizeOf returns the total size of the files that collect will read.
func sizeOf(ctx context.Context, paths []string) (bytes int64) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && !info.IsDir() { // Stat follows a link given as the path; WalkDir does not
			bytes += info.Size()
			continue
		}
		_ = filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
			switch {
			case ctx.Err() != nil:
				return ctx.Err()
			case err != nil: // collect reports the error
			case entry.IsDir() && isStateDir(name):
				return fs.SkipDir
			case entry.Type().IsRegular():
				if info, err := entry.Info(); err == nil {
					bytes += info.Size()
				}
			}
			return nil
		})
	}
	return bytes
}

// Open implements fs.FS.
func (r *progressFS) Open(name string) (fs.File, error) {
	f, err := r.StatFS.Open(name)
	if err != nil {
		return nil, err
	}
	return progressFile{f, r}, nil
}

type progressFile struct {
	fs.File
	parent *progressFS
}

// Read implements io.Reader.
func (f progressFile) Read(p []byte) (int, error) {
	if err := f.parent.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := f.File.Read(p)
	f.parent.done.Done += int64(n)
	if f.parent.report != nil {
		f.parent.report(f.parent.done)
	}
	return n, err
}
