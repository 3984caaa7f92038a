package delta

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A Daemon downloads files and queries their servers. A *control.Client is one.
type Daemon interface {
	control.Downloader
	control.Exchanger
	Fetch(ctx context.Context, g tapestry.GUID) (io.ReadCloser, control.Fetched, error)
}

// A Client is a Daemon whose downloads reuse local data. It is not safe for concurrent use.
type Client struct {
	Daemon
	// Basis opens an older version of the object g. Any error means that there is none.
	Basis func(g tapestry.GUID) (Basis, error)
	// Dir is a directory for a temporary file.
	Dir string

	reused int64
}

// Reused returns how many bytes of the frames so far have come from a basis.
func (c *Client) Reused() int64 { return c.reused }

// Download implements control.Downloader. q.Local must be empty.
func (c *Client) Download(ctx context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	var items []*item
	var files []*file
	for i, wanted := range q.Items {
		f := c.newFile(wanted)
		items = append(items, &item{index: i, resume: wanted, file: f})
		if f.basisSize >= minBlock && wanted.Valid() {
			files = append(files, f)
		}
	}
	if len(files) == 0 {
		return c.Daemon.Download(ctx, q, emit)
	}
	g := cmp.Or(q.Folder, files[0].GUID)
	found, err := c.Sources(ctx, control.SourcesRequest{GUID: g, Folder: !q.Folder.IsZero()})
	if err != nil || len(found.Servers) == 0 {
		return c.Daemon.Download(ctx, q, emit)
	}
	p := &plan{sources: sources{c.Daemon, g, found.Servers}, open: c.Basis, spool: spool{dir: c.Dir}}
	defer p.spool.close()
	p.prepare(ctx, files)
	return c.run(ctx, p, q, items, emit)
}

func (c *Client) newFile(wanted transfer.Item) *file {
	f := &file{Item: wanted, proven: wanted.Size > 0}
	if c.Basis == nil {
		return f
	}
	basis, err := c.Basis(wanted.GUID)
	if err != nil {
		return f
	}
	defer basis.Close()
	f.basisSize = basis.Size
	f.manifest = !f.proven && basis.isManifest()
	return f
}

// errOutdated ends a request to the daemon whose list of local chunks must be replaced.
var errOutdated = errors.New("the list of local chunks is outdated")

// run downloads the items, and completes the frames of local chunks.
func (c *Client) run(ctx context.Context, p *plan, q control.DownloadRequest, items []*item, emit func(control.Frame) error) error {
	for len(items) > 0 {
		err := c.Daemon.Download(ctx, requestFor(q, items), func(f control.Frame) error {
			it := items[f.Item]
			local := it.heldChunk(f)
			if f.Verified && f.Size > 0 && len(f.Data) == 0 {
				if local == nil { // The daemon has started the item again.
					return errOutdated
				}
				data, reused, ok := p.produce(local)
				if !ok { // The basis has changed.
					p.release(it.file.chunks...)
					return errOutdated
				}
				f.Data = data
				c.reused += int64(reused)
			}
			if local != nil {
				p.release(local)
			}
			it.advance(f, !q.Folder.IsZero())
			f.Item = it.index
			err := emit(f)
			if err == nil && local != nil && !local.offered && (f.Offset > 0 || it.ended) {
				return errOutdated
			}
			return err
		})
		if !errors.Is(err, errOutdated) {
			return err
		}
		items = slices.DeleteFunc(items, func(it *item) bool { return it.ended })
	}
	return nil
}

// maxLocal is the number of local chunks in one request to the daemon. A download that reaches a
// further one makes a new request.
const maxLocal = control.MaxDownloadItems

// requestFor returns the part of q that is about the items, with their next local chunks.
func requestFor(q control.DownloadRequest, items []*item) control.DownloadRequest {
	q.Items = nil
	for i, it := range items {
		for _, c := range slices.Backward(it.file.chunks) {
			c.offered = c.held && len(q.Local) < maxLocal
			if c.offered {
				q.Local = append(q.Local, transfer.LocalChunk{Item: i, Offset: c.offset, Before: c.before, After: c.after})
				it.resume.Size = c.Size
			}
		}
		q.Items = append(q.Items, it.resume)
	}
	if q.Share != nil {
		share := *q.Share
		share.Paths = nil
		for _, it := range items {
			share.Paths = append(share.Paths, q.Share.Paths[it.index])
		}
		q.Share = &share
	}
	return q
}

// An item is the progress of an item of the caller's request.
type item struct {
	index  int
	resume transfer.Item
	ended  bool
	file   *file // has no chunks if there is no useful basis
}

// heldChunk returns the chunk that f verifies if the client can produce it, and nil otherwise.
func (it *item) heldChunk(f control.Frame) *chunk {
	i := f.Offset / transfer.ChunkSize
	if !f.Verified || i >= int64(len(it.file.chunks)) || !it.file.chunks[i].held {
		return nil
	}
	return it.file.chunks[i]
}

func (it *item) advance(f control.Frame, inFolder bool) {
	switch {
	case f.Done != nil, f.Failed != nil, f.Verified && f.Offset == 0 && inFolder:
		it.ended = true
	case !f.Verified: // It may overwrite verified data.
		it.resume.Checkpoint = transfer.Checkpoint{Size: it.resume.Size}
	case f.Offset > 0:
		it.resume.Checkpoint = f.Checkpoint
	}
}
