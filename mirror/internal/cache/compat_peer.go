package cache

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// This file serves peers of release 0.2.0, which exchange blobs and hash states over plain HTTP.

// releasedStallTimeout is how long a peer of an older release may send nothing.
const releasedStallTimeout = 20 * time.Second

// releasedPeer is the client for peers of release 0.2.0, which do not upgrade a stream. It is a
// transfer.Store, so that a local transfer.Server can translate for the download.
type releasedPeer struct {
	*peerStream
	path string // for chunks

	unread span // of the current response
	list   *peerStream
	states []transfer.State
}

// translate returns a connection to a local server for the blob on s. It ends with ctx.
func (c *peerClient) translate(ctx context.Context, s *peerStream, path string) transfer.Conn {
	ctx, cancel := context.WithCancel(ctx)
	client, server := net.Pipe()
	context.AfterFunc(ctx, s.close)
	if !c.group.Go(func() {
		defer cancel()
		defer server.Close()
		transfer.Server{Store: &releasedPeer{peerStream: s, path: path}}.ServeConn(ctx, server)
	}) {
		cancel()
		server.Close()
	}
	return pipeConn{client, cancel}
}

type pipeConn struct {
	net.Conn
	cancel func()
}

// Close also stops the server.
func (c pipeConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}

// OpenObject implements transfer.Store.
func (p *releasedPeer) OpenObject(ctx context.Context, _ tapestry.GUID) (transfer.Object, error) {
	o := transfer.Object{Data: p, Size: p.size}
	if !p.whole {
		o.Arriving = p
	} else if chunks := blobs.Parts(p.size); chunks > 1 {
		if _, err := p.State(ctx, chunks-1); err != nil {
			return o, err
		}
		o.States = p.states
	}
	return o, nil
}

// State implements transfer.Arriving.
func (p *releasedPeer) State(ctx context.Context, chunks int) (state transfer.State, err error) {
	if p.list == nil {
		if p.list, err = p.client.dial(ctx, p.peer, p.digest, statesPath, span{0, p.size}, nil); err != nil {
			return state, err
		}
		context.AfterFunc(ctx, p.list.close)
	}
	for len(p.states) < chunks {
		if _, err := io.ReadFull(p.list, state[:]); err != nil {
			return state, err
		}
		p.states = append(p.states, state)
	}
	return p.states[chunks-1], nil
}

// Read reads the body of the latest response.
func (s *peerStream) Read(b []byte) (int, error) {
	if err := s.stream.SetReadDeadline(time.Now().Add(releasedStallTimeout)); err != nil {
		return 0, err
	}
	return s.body.Read(b)
}

// ReadSome implements transfer.Arriving. A follower reads in order, so one request suffices.
func (p *releasedPeer) ReadSome(_ context.Context, b []byte, off int64) (int, error) {
	if p.unread.length() == 0 {
		if err := p.request(span{off, p.size}); err != nil {
			return 0, err
		}
	}
	if off != p.unread.from {
		return 0, fmt.Errorf("read at %d, want %d", off, p.unread.from)
	}
	n, err := p.Read(b)
	p.unread.from += int64(n)
	return n, err
}

// ReadAt implements io.ReaderAt.
func (p *releasedPeer) ReadAt(b []byte, off int64) (int, error) {
	if err := p.request(span{off, off + int64(len(b))}); err != nil {
		return 0, err
	}
	return io.ReadFull(p, b)
}

func (p *releasedPeer) request(want span) error {
	resp, err := p.roundTrip(p.path, want, nil)
	if err != nil {
		return err
	}
	if resp.ContentLength != want.length() {
		return fmt.Errorf("the peer sends %d bytes for %v", resp.ContentLength, want)
	}
	p.body, p.unread = resp.Body, want
	return nil
}

// Close does nothing, because the streams end with the context of translate.
func (p *releasedPeer) Close() error { return nil }

// sendStates responds to a request for statesPath.
func (s *session) sendStates(ctx context.Context, header http.Header, size int64) error {
	states, _, err := s.server.verifier.statesOf(ctx, s.digest, s.file)
	if err != nil {
		return s.refuse(http.StatusNotFound)
	}
	count := max(blobs.Parts(size)-1, 0)
	return s.reply(http.StatusPartialContent, header, states.Text(ctx, count), int64(count*len(blobs.State{})))
}
