package service

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

const (
	// maxSends is the number of replicas to which an idempotent request is sent, so that a request
	// that crashes its server cannot reach them all.
	maxSends = 3
	// maxIdleConns and idleConnTimeout bound the unused HTTP connections to one replica.
	maxIdleConns    = 128
	idleConnTimeout = 90 * time.Second
)

// Transport returns an HTTP transport that sends each request to a replica of the service named by
// the URL's host. It chooses a replica per request, so a long-lived client moves to a nearer
// replica that appears, and away from one that shuts down.
//
// A request that could not be sent goes to the next replica. So does one whose replica fails or
// becomes unresponsive before the response begins, if it is idempotent as defined by
// [http.Transport]. A replica that fails clearly more requests than the others is avoided. Failures
// include missed deadlines, incomplete responses, and the statuses 5xx and 429.
func (d *Dialer) Transport() http.RoundTripper { return transport{d} }

type transport struct{ dialer *Dialer }

func newHTTPTransport(k *link) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			mode, _ := ctx.Value(openModeKey{}).(openMode)
			c, err := k.open(ctx, mode)
			if err != nil {
				return nil, err
			}
			return c, nil
		},
		MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: idleConnTimeout,
		TLSHandshakeTimeout: 10 * time.Second, ExpectContinueTimeout: time.Second,
		DisableCompression: k.pool.dialer.disableCompression,
	}
}

func (t transport) RoundTrip(req *http.Request) (*http.Response, error) {
	body := &requestBody{source: req.Body}
	defer func() { body.release() }()
	addr := Addr{Service: req.URL.Hostname()}
	p, err := t.dialer.acquire(addr.Service)
	if err != nil {
		return nil, opError("dial", addr, err)
	}
	defer p.release()
	var s selection
	s.deadline, _ = req.Context().Deadline()
	for sends := 0; ; {
		c, err := p.pick(req.Context(), &s)
		if err != nil {
			return nil, opError("dial", addr, err)
		}
		resp, err := c.roundTrip(req, body)
		if err == nil {
			return resp, nil
		}
		if !errors.As(err, new(dialError)) {
			sends++
			if !isIdempotent(req) || sends == maxSends {
				return nil, err
			}
		}
		if expired(req.Context()) {
			return nil, err
		}
		s.exclude(c, err)
		next, ok := body.again(req)
		if !ok {
			return nil, err
		}
		body = next
	}
}

// expired reports whether ctx is done or about to be. The Timeout of an http.Client can end a
// request just before its context, and a retry would then blame another replica.
func expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() != nil || (ok && !time.Now().Before(deadline))
}

// roundTrip makes one attempt. It ends the call, at the latest with the body of the response.
func (c call) roundTrip(req *http.Request, body *requestBody) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	ctx = context.WithValue(ctx, openModeKey{}, c.mode)
	end := sync.OnceFunc(func() { cancel(nil); c.end() })
	unread := func() bool { return false }
	stop := func() bool { return true }
	if isIdempotent(req) {
		stop = c.link.onAbandon(cancel)
	} else {
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
			if conn, ok := info.Conn.(*mux.Conn); ok {
				unread = conn.Mark()
			}
		}})
	}
	attempt := req.WithContext(ctx)
	if hasBody(req) {
		attempt.Body, body.sent = body, true
	}
	deadline, _ := ctx.Deadline()
	endWait := c.await(deadline)
	resp, err := c.link.http.RoundTrip(attempt)
	endWait(err == nil, err == nil && resp.StatusCode >= http.StatusBadRequest)
	if !stop() && err == nil { // The body would fail, because ctx is about to be canceled.
		resp.Body.Close()
		err = mux.ErrUnresponsive
	}
	if err != nil {
		if req.Context().Err() == context.Canceled {
			c.canceled()
		} else {
			c.report(req.Context(), err)
		}
		end()
		if unread() { // The request has crossed the close of an idle connection.
			err = dialError{err}
		}
		return nil, err
	}
	resp.Request = req
	c.follow(resp, end)
	return resp, nil
}

// follow reports the outcome of a response as soon as it is known, and calls end after its body.
func (c call) follow(resp *http.Response, end func()) {
	body := &responseBody{ReadCloser: resp.Body, ctx: resp.Request.Context(), call: c, end: end}
	if resp.StatusCode >= http.StatusInternalServerError || resp.StatusCode == http.StatusTooManyRequests {
		body.reported.Do(c.failed)
	}
	if conn, ok := resp.Body.(upgradedConn); ok {
		c.succeeded()
		resp.Body = upgradedBody{conn, end}
	} else if resp.Body != http.NoBody {
		resp.Body = body
	} else {
		body.finish(nil)
	}
}

func hasBody(req *http.Request) bool { return req.Body != nil && req.Body != http.NoBody }

func isIdempotent(req *http.Request) bool {
	if hasBody(req) && req.GetBody == nil {
		return false
	}
	switch req.Method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	_, keyed := req.Header["Idempotency-Key"]
	_, xKeyed := req.Header["X-Idempotency-Key"]
	return keyed || xKeyed
}

// A responseBody ends its call when it has been read or closed.
type responseBody struct {
	io.ReadCloser
	ctx      context.Context // of the request
	call     call
	reported sync.Once
	end      func()
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.finish(nil)
	} else if err != nil {
		b.finish(err)
	}
	return n, err
}

func (b *responseBody) Close() error {
	b.reported.Do(b.call.succeeded) // The error of a concurrent Read is not the replica's fault.
	defer b.end()
	return b.ReadCloser.Close()
}

func (b *responseBody) finish(err error) {
	b.reported.Do(func() { b.call.report(b.ctx, err) })
	b.end()
}

// upgradedConn is the body of a response with status 101.
type upgradedConn interface {
	io.ReadWriteCloser
	CloseWrite() error
}

type upgradedBody struct {
	upgradedConn
	end func()
}

func (b upgradedBody) Close() error {
	defer b.end()
	return b.upgradedConn.Close()
}
