package control

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

// pipeProtocol is what a connection of the control socket is upgraded to for a pipe. The client
// sends plain bytes. The daemon sends the chunked encoding of HTTP, because a Unix socket has no
// reset: only the last chunk tells the end of the data from a failure.
const pipeProtocol = "tapestry-pipe"

func servePipe(api API) http.HandlerFunc {
	return operation(maxRequest, requestContext, func(ctx context.Context, w http.ResponseWriter, _ *http.Request, q tunnel.ConnectSpec) error {
		return api.Pipe(ctx, q, func() (net.Conn, error) {
			c, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				return nil, err
			}
			// If this fails, so does the pipe.
			fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", pipeProtocol)
			return chunkedConn{c, httputil.NewChunkedWriter(c)}, nil
		})
	})
}

// A chunkedConn is the daemon's end of a pipe.
type chunkedConn struct {
	net.Conn
	chunks io.WriteCloser
}

func (c chunkedConn) Write(b []byte) (int, error) { return c.chunks.Write(b) }

func (c chunkedConn) CloseWrite() error { return c.chunks.Close() }

// A Pipe is a connection to a replica through the daemon.
type Pipe struct {
	conn   *net.UnixConn
	chunks io.Reader
}

var errPipeReset = errors.New("the connection to the service was reset")

// OpenPipe connects to a replica. It ignores q.Listen. ctx and the client's timeout bound only the
// dial.
func (c *Client) OpenPipe(ctx context.Context, q tunnel.ConnectSpec) (*Pipe, error) {
	if c.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout+grace)
		defer cancel()
	}
	var p Pipe
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { p.conn = info.Conn.(*net.UnixConn) }})
	r, err := newRequest(ctx, "pipe", q)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Connection", "Upgrade")
	r.Header.Set("Upgrade", pipeProtocol)
	response, err := c.send(r)
	if err != nil {
		return nil, err
	}
	p.chunks = httputil.NewChunkedReader(response.Body)
	return &p, nil
}

// Read returns io.EOF only if the server has ended its data regularly.
func (p *Pipe) Read(b []byte) (int, error) {
	n, err := p.chunks.Read(b)
	if err != nil && err != io.EOF {
		err = errPipeReset
	}
	return n, err
}

// Write sends data to the server.
func (p *Pipe) Write(b []byte) (int, error) {
	n, err := p.conn.Write(b)
	if err != nil {
		err = errPipeReset
	}
	return n, err
}

// CloseWrite makes the server read an EOF.
func (p *Pipe) CloseWrite() error { return p.conn.CloseWrite() }

// Close closes the pipe. Data that has been written is still delivered.
func (p *Pipe) Close() error { return p.conn.Close() }
