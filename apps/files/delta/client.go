package delta

import (
	"cmp"
	"context"
	"io"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A Network reaches the servers of a file or folder.
type Network interface {
	// Servers returns the servers of g, nearest first.
	Servers(ctx context.Context, g tapestry.GUID) ([]peer.AddrInfo, error)
	// Exchange sends requests on a new stream, and returns the responses as they arrive.
	Exchange(ctx context.Context, server peer.AddrInfo, g tapestry.GUID, app tapestry.AppID, requests []byte) (io.ReadCloser, error)
}

// Config configures a Plan.
type Config struct {
	Network Network
	// Folder, if set, is an object whose servers probably have all items.
	Folder tapestry.GUID
	// Basis, if not nil, opens an older version of the object g. Any error means that there is none.
	Basis func(g tapestry.GUID) (Basis, error)
	// Dir is a directory for a temporary file.
	Dir string
	// Crowd means that the download is shared with others. A server then declines the patches that
	// would cost it more than to send their chunks once, and these become partial chunks.
	Crowd bool
}

// A Plan knows which chunks of a download the client can produce, and produces them. It is not safe
// for concurrent use.
type Plan struct {
	sources
	files []*file // by item; one without a useful basis has no chunks
	open  func(tapestry.GUID) (Basis, error)
	spool spool
	buf   []byte
}

// NewPlan compares the items with their bases. It returns nil if there is no basis or no server.
func NewPlan(ctx context.Context, c Config, items []transfer.Item) *Plan {
	var all, useful []*file
	for _, wanted := range items {
		f := c.newFile(wanted)
		all = append(all, f)
		if f.basisSize >= minBlock && wanted.Valid() {
			useful = append(useful, f)
		}
	}
	if len(useful) == 0 {
		return nil
	}
	g := cmp.Or(c.Folder, useful[0].GUID)
	servers, err := c.Network.Servers(ctx, g)
	if err != nil || len(servers) == 0 {
		return nil
	}
	p := &Plan{network: c.Network, guid: g, servers: servers, files: all, open: c.Basis, spool: spool{dir: c.Dir}}
	p.askSizes(ctx, useful)
	if c.Crowd {
		p.crowd = crowdOf(all)
	}
	p.prepare(ctx, useful)
	return p
}

func crowdOf(files []*file) tapestry.GUID {
	items := make([]transfer.Item, len(files))
	for i, f := range files {
		items[i] = f.Item
	}
	return transfer.CrowdOf(items)
}

func (c Config) newFile(wanted transfer.Item) *file {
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
	f.basisPath = basis.path
	f.manifest = !f.proven && basis.isManifest()
	return f
}

// Close releases the temporary file.
func (p *Plan) Close() { p.spool.close() }

// Offer returns the next chunks of an item that the plan can produce, at most limit. Their field
// Item is not set. size is that of the item, or 0 if only a server vouches for it: with a false
// one, the download would reject the honest servers.
func (p *Plan) Offer(item, limit int) (local []transfer.LocalChunk, size int64) {
	f := p.files[item]
	for _, c := range slices.Backward(f.chunks) {
		c.offered = c.held && len(local) < limit
		if c.offered {
			local = append(local, transfer.LocalChunk{Offset: c.offset, Before: c.before, After: c.after})
		}
	}
	if !f.proven {
		return local, 0
	}
	return local, f.Size
}

// Produce returns the bytes of an offered chunk, and how many of them are from the basis. They are
// valid until the next call. If it fails, the offer is outdated.
func (p *Plan) Produce(item int, offset int64) (data []byte, reused int, ok bool) {
	c := p.held(item, offset)
	if c == nil { // The download has started the item again.
		return nil, 0, false
	}
	data, reused, ok = p.produce(c)
	if !ok { // The basis has changed.
		p.release(c.file.chunks...)
	}
	return data, reused, ok
}

// Done drops a chunk that the download has verified. It reports whether the plan had that chunk
// beyond the limit of its offer, so that a new offer is due.
func (p *Plan) Done(item int, offset int64) (beyondOffer bool) {
	if c := p.chunkAt(item, offset); c != nil {
		c.partial = nil
	}
	c := p.held(item, offset)
	if c == nil {
		return false
	}
	p.release(c)
	return !c.offered
}

// held returns the chunk at offset if the plan can produce it, and nil otherwise.
func (p *Plan) held(item int, offset int64) *chunk {
	if c := p.chunkAt(item, offset); c != nil && c.held {
		return c
	}
	return nil
}

// chunkAt returns the chunk at offset, or nil if the plan does not cover it.
func (p *Plan) chunkAt(item int, offset int64) *chunk {
	chunks, i := p.files[item].chunks, offset/transfer.ChunkSize
	if i >= int64(len(chunks)) {
		return nil
	}
	return chunks[i]
}
