package folder_test

import (
	"context"
	"io"
	"io/fs"
	"iter"
	"net"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/apps/files/download"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

type fault int

const (
	healthy fault = iota
	slow
	lying
	dying
	silent
	faults
)

// A server shows its fault after it has sent some bytes on a stream.
type server struct {
	fault fault
	after int
}

// An overlay is a daemon with its servers. It runs the real protocols over pipes.
type overlay struct {
	download.Daemon
	ctx     context.Context // ends the servers
	servers []server
	objects map[tapestry.GUID]transfer.Object
}

func (o *overlay) add(data []byte) {
	h := transfer.NewHasher()
	h.Write(data)
	sum := h.Sum()
	o.objects[tapestry.GUID(sum[:])] = transfer.Object{Data: delta.BytesBasis(data), Size: int64(len(data)), States: h.States()}
}

func (o *overlay) OpenObject(_ context.Context, g tapestry.GUID) (transfer.Object, error) {
	if object, ok := o.objects[g]; ok {
		return object, nil
	}
	return transfer.Object{}, fs.ErrNotExist
}

func (o *overlay) replicas(context.Context) (all []tapestry.Replica) {
	for i := range byte(len(o.servers)) {
		all = append(all, tapestry.Replica{ID: tapestry.ID{i + 1}, Peer: peer.AddrInfo{ID: peer.ID([]byte{i})}, Measured: true})
	}
	return all
}

func (o *overlay) OpenStreamTo(_ context.Context, to peer.AddrInfo, g tapestry.GUID, app tapestry.AppID) (network.Stream, error) {
	var handler tapestry.StreamHandler = transfer.Server{Store: o}
	if app == delta.App {
		handler = delta.NewServer(o)
	}
	near, far := net.Pipe()
	context.AfterFunc(o.ctx, func() { far.Close() })
	go handler.Stream(o.ctx, g, &stream{pipe: far, ctx: o.ctx, server: o.servers[to.ID[0]]})
	return &stream{pipe: near, ctx: o.ctx}, nil
}

func (o *overlay) Sources(ctx context.Context, _ control.SourcesRequest) (reply control.SourcesReply, _ error) {
	for _, r := range o.replicas(ctx) {
		reply.Servers = append(reply.Servers, r.Peer)
	}
	return reply, nil
}

func (o *overlay) Exchange(ctx context.Context, q control.ExchangeRequest) (io.ReadCloser, error) {
	s, err := o.OpenStreamTo(ctx, q.Server, q.GUID, q.App)
	context.AfterFunc(ctx, func() { s.Close() })
	go s.Write(q.Requests)
	return s, err
}

// Download calls emit on the caller's goroutine, so that a crash unwinds only the client.
func (o *overlay) Download(ctx context.Context, q control.DownloadRequest, emit func(control.Frame) error) (err error) {
	next, stop := iter.Pull(func(yield func(transfer.Chunk) bool) {
		d := transfer.Download{Node: o, Servers: o.replicas, Local: q.Local, Write: func(c transfer.Chunk) error {
			if !yield(c) {
				return io.ErrClosedPipe
			}
			return nil
		}}
		_, err = d.Run(ctx, q.Items)
	})
	defer stop()
	for c, ok := next(); ok; c, ok = next() {
		if err := emit(control.Frame{Chunk: c, Verified: true}); err != nil {
			stop()
			return err
		}
	}
	return err
}

type (
	pipe = net.Conn
	// unused supplies the methods of a stream that a pipe lacks.
	unused struct{ network.Stream }
)

// A stream is one end of a pipe. Its writes have the fault of a server.
type stream struct {
	pipe
	unused
	server
	ctx context.Context
}

func (s *stream) Reset() error { return s.Close() }

func (s *stream) Conn() network.Conn { return clientConn{} }

// A clientConn is the connection of the only client.
type clientConn struct{ network.Conn }

func (clientConn) RemotePeer() peer.ID { return "client" }

func (s *stream) Write(p []byte) (int, error) {
	job.Sleep(s.ctx, time.Millisecond) // bubble: the calling test's
	if s.fault == healthy || len(p) <= s.after {
		s.after -= len(p)
		return s.pipe.Write(p)
	}
	switch s.fault {
	case slow:
		job.Sleep(s.ctx, time.Duration(len(p))*20*time.Microsecond) // bubble: the calling test's
	case lying:
		p = append([]byte(nil), p...)
		p[s.after]++
	case dying:
		s.pipe.Write(p[:s.after])
		s.Close()
	case silent:
		<-s.ctx.Done()
	}
	return s.pipe.Write(p)
}
