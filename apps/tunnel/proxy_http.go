package tunnel

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

// proxyIdleTimeout closes an HTTP client's connection that has no request.
const proxyIdleTimeout = 2 * time.Minute

// maxProxyHeader limits the headers of a plain HTTP request, in bytes. Tunnels have no such limit.
const maxProxyHeader = 128 << 10

// discardLog drops the messages of package http, which are about single clients.
var discardLog = log.New(io.Discard, "", 0)

// serveHTTP serves a client from which first has been read, until its connection is closed.
func (p *proxy) serveHTTP(ctx context.Context, local net.Conn, first []byte) {
	closed := make(chan struct{})
	c := &peekedConn{local.(socket.Duplex), io.MultiReader(bytes.NewReader(first), local), sync.OnceFunc(func() { close(closed) })}
	server := http.Server{ReadHeaderTimeout: handshakeTimeout, IdleTimeout: proxyIdleTimeout, MaxHeaderBytes: maxProxyHeader, ErrorLog: discardLog}
	serve := func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodConnect:
			p.serveConnect(ctx, w, r.URL.Hostname(), local)
		case r.URL.Scheme == "http":
			// HTTP/1.0 may end a response by closing. A truncated response leaves by a panic.
			socket.ResetOnClose(local, !r.ProtoAtLeast(1, 1))
			p.serveRequest(ctx, w, r)
			socket.ResetOnClose(local, false)
		default: // Any web page can make a browser send a plain request, so its Host is not honored.
			http.Error(w, "this is a proxy for services: curl -x http://"+local.LocalAddr().String()+" http://NAME/", http.StatusBadRequest)
		}
	}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { httpbody.Forward(w, r, serve) })
	_ = server.Serve(&singleListener{conn: c}) // It returns after it has started to serve c.
	defer context.AfterFunc(p.ctx, func() { server.SetKeepAlivesEnabled(false) })()
	<-closed
}

func (p *proxy) serveConnect(ctx context.Context, w http.ResponseWriter, host string, local net.Conn) {
	remote, err := p.dial(ctx, host)
	if err != nil {
		w.Header().Set("Connection", "close") // Data may follow, which is not another request.
		p.writeError(w, err)
		return
	}
	hijacked, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		socket.Reset(remote)
		return
	}
	defer hijacked.Close()
	// After a failed write, forward fails too.
	io.WriteString(local, "HTTP/1.1 200 OK\r\n\r\n")
	io.CopyN(remote, buffered, int64(buffered.Reader.Buffered()))
	p.tunnels.forward(ctx, local, remote)
}

// serveRequest forwards one request. Those of one connection may be for different services.
func (p *proxy) serveRequest(conn context.Context, w http.ResponseWriter, r *http.Request) {
	target, err := p.newTarget(r.URL.Hostname())
	if err != nil {
		p.writeError(w, err)
		return
	}
	d := p.f.dialers.acquire(target)
	defer d.release()
	ctx, cancel := job.WithCancelOf(r.Context(), conn)
	defer cancel()
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		d.keep()
		p.tunnels.meter.forwarded.Inc()
		context.AfterFunc(ctx, p.tunnels.guard(info.Conn, cancel))
	}}
	relay := httputil.ReverseProxy{
		Transport: d.Transport(), FlushInterval: -1, ErrorLog: discardLog,
		Rewrite: func(relayed *httputil.ProxyRequest) {
			relayed.Out.URL.Host = target.Name
			restoreRequest(relayed.Out, r) // relayed.In is a copy, which misses an unannounced trailer.
		},
		ModifyResponse: func(resp *http.Response) error {
			preserveResponse(w.Header(), resp)
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) { p.writeError(w, err) },
	}
	relay.ServeHTTP(w, r.WithContext(httptrace.WithClientTrace(ctx, trace)))
}

func (p *proxy) writeError(w http.ResponseWriter, err error) {
	status := http.StatusBadGateway
	if isDenial(err) {
		status = http.StatusForbidden
	}
	http.Error(w, err.Error(), status)
	if !errors.Is(err, context.Canceled) {
		p.fail(err)
	}
}

// A peekedConn is a connection whose first bytes are read again.
type peekedConn struct {
	socket.Duplex
	reader  io.Reader
	onClose func()
}

func (c *peekedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

func (c *peekedConn) Close() error {
	defer c.onClose()
	return c.Duplex.Close()
}

// A singleListener accepts one given connection.
type singleListener struct {
	conn     net.Conn
	accepted bool
}

func (l *singleListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *singleListener) Addr() net.Addr { return l.conn.LocalAddr() }

func (l *singleListener) Close() error { return nil }
