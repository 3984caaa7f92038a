package delta_test

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/apps/files/download"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const mib = transfer.ChunkSize

var bubble, random, guidOf, objectOf = delta.Bubble, delta.Random, delta.GUIDOf, delta.ObjectOf

type store = delta.MapStore

// A remote describes a server. The zero value is a fast and honest one.
type remote struct {
	store   transfer.Store // replaces the true objects
	server  *delta.Server  // if not nil, it outlasts a stream
	noDelta bool           // it lacks App
	perByte time.Duration
	corrupt int  // it changes the byte at this position of each stream
	cut     int  // it ends each stream after this many bytes
	once    bool // it is fast and honest after the first stream
	appOnly bool // it is fast and honest in the application transfer
}

// A fakeDaemon connects a download.Reuser to real servers, and models the normal download.
type fakeDaemon struct {
	download.Daemon
	id      peer.ID
	remotes []remote
	objects store
	bases   map[tapestry.GUID][]byte
	want    [][]byte
	request control.DownloadRequest
	onFrame func()

	exchanged, streams    atomic.Int64
	downloaded, downloads int
}

func newDaemon(remotes ...remote) *fakeDaemon {
	return &fakeDaemon{remotes: remotes, objects: store{}, bases: map[tapestry.GUID][]byte{}, onFrame: func() {}}
}

// add adds an item to the request. A second one makes it a request for a folder.
func (d *fakeDaemon) add(basis, want []byte) {
	g := guidOf(want)
	d.objects[g], d.bases[g] = objectOf(want), basis
	d.want = append(d.want, want)
	d.request.Items = append(d.request.Items, transfer.Item{GUID: g})
	if items := d.request.Items; len(items) > 1 {
		d.request.Folder = g
		items[0].Size, items[len(items)-1].Size = int64(len(d.want[0])), int64(len(want))
	}
}

func (d *fakeDaemon) Sources(context.Context, control.SourcesRequest) (reply control.SourcesReply, _ error) {
	for i := range d.remotes {
		reply.Servers = append(reply.Servers, peer.AddrInfo{ID: peer.ID([]byte{byte(i)})})
	}
	return reply, nil
}

func (d *fakeDaemon) Exchange(ctx context.Context, q control.ExchangeRequest) (io.ReadCloser, error) {
	stream := d.streams.Add(1)
	d.exchanged.Add(int64(len(q.Requests)))
	r := d.remotes[q.Server.ID[0]]
	if (r.appOnly && q.App != delta.App) || (r.once && stream > 1) {
		r = remote{}
	}
	if r.store == nil {
		r.store = d.objects
	}
	job.Sleep(ctx, time.Millisecond) // bubble: the calling test's
	near, far := net.Pipe()
	context.AfterFunc(ctx, func() { near.Close() })
	go near.Write(q.Requests)
	go func() {
		defer far.Close()
		if q.App == transfer.App {
			transfer.Server{Store: r.store}.ServeConn(ctx, far)
		} else if !r.noDelta {
			cmp.Or(r.server, delta.NewServer(r.store)).Serve(ctx, far, q.GUID, d.id)
		}
	}()
	return &link{ReadCloser: near, remote: r, ctx: ctx, total: &d.exchanged}, nil
}

// A link applies the faults of a remote to its responses.
type link struct {
	io.ReadCloser
	remote
	ctx   context.Context
	read  int
	total *atomic.Int64
}

func (l *link) Read(p []byte) (int, error) {
	if l.perByte > 0 {
		p = p[:min(len(p), 1+int(time.Second/10/l.perByte))]
	}
	n, err := l.ReadCloser.Read(p)
	if i := l.corrupt - l.read; l.corrupt > 0 && 0 <= i && i < n {
		p[i]++
	}
	if l.cut > 0 && l.read+n >= l.cut {
		n, err = l.cut-l.read, io.EOF
		l.Close()
	}
	l.read += n
	l.total.Add(int64(n))
	job.Sleep(l.ctx, time.Duration(n)*l.perByte) // bubble: the calling test's
	if l.ctx.Err() != nil {                      // The bytes were still on their way.
		return 0, l.ctx.Err()
	}
	return n, err
}

func (d *fakeDaemon) Download(_ context.Context, q control.DownloadRequest, emit func(control.Frame) error) error {
	d.downloads++
	local := map[transfer.LocalChunk]bool{}
	for _, c := range q.Local {
		local[c] = q.Items[c.Item].Size > 0 || c.Offset+mib < d.objects[q.Items[c.Item].GUID].Size
	}
	for i, item := range q.Items {
		o := d.objects[item.GUID]
		if (item.Size != 0 && item.Size != o.Size) || len(q.Local) > control.MaxDownloadItems {
			return fs.ErrInvalid
		}
		states := slices.Concat([]transfer.State{{}}, o.States)
		for n := (cmp.Or(item.Offset, o.Size) - 1) / mib; n >= 0; n-- {
			c := transfer.Chunk{Item: i, Size: o.Size, Offset: n * mib, State: states[n]}
			if !local[transfer.LocalChunk{Item: i, Offset: c.Offset, Before: states[n], After: states[n+1]}] {
				c.Data = make([]byte, min(mib, o.Size-c.Offset))
				o.Data.ReadAt(c.Data, c.Offset)
				d.downloaded += len(c.Data)
			}
			if err := emit(control.Frame{Chunk: c, Verified: true}); err != nil {
				return err
			}
		}
	}
	return nil
}

// get runs the request, checks its frames, and returns the bytes that have crossed the network.
func (d *fakeDaemon) get(t *testing.T, dir string) int {
	t.Helper()
	c := &download.Reuser{Daemon: d, Exchanger: d, Dir: dir, Basis: func(g tapestry.GUID) (delta.Basis, error) { return delta.BytesBasis(d.bases[g]), nil }}
	var left []int64
	for i, item := range d.request.Items {
		left = append(left, cmp.Or(item.Offset, int64(len(d.want[i]))))
	}
	var emitted int64
	err := c.Download(t.Context(), d.request, func(f control.Frame) error {
		if !bytes.Equal(f.Data, d.want[f.Item][f.Offset:left[f.Item]]) {
			t.Fatalf("item %d has wrong data at %d", f.Item, f.Offset)
		}
		left[f.Item] = f.Offset
		emitted += int64(len(f.Data))
		d.onFrame()
		return nil
	})
	if err != nil || slices.Max(left) > 0 {
		t.Fatalf("Download = %v, with up to %d bytes of an item left", err, slices.Max(left))
	}
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		t.Errorf("left behind: %v", files)
	}
	total := d.downloaded + int(d.exchanged.Load())
	if fresh := int(emitted - c.Reused()); fresh < d.downloaded || fresh > total {
		t.Errorf("%d bytes are not reused, want %d to %d", fresh, d.downloaded, total)
	}
	return total
}
