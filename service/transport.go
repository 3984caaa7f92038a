package service

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/service/mux"
)

const (
	// maxSends is the number of replicas to which an idempotent request is sent, so that a request
	// that crashes its server cannot reach them all.
	maxSends = 3
	// maxIdleConns and idleConnTimeout bound the unused HTTP connections to one replica.
	maxIdleConns    = 128
	idleConnTimeout = 90 * time.Second
)

var errUnavailable = errors.New(http.StatusText(http.StatusServiceUnavailable))

// Transport returns an HTTP transport that sends each request to a replica of the service named by
// the URL's host. It chooses a replica per request, so a long-lived client moves to a nearer
// replica that appears, and away from one that shuts down.
//
// A request that could not be sent goes to the next replica. So does one whose replica fails or
// becomes unresponsive before the response begins, if it is idempotent as defined by
// [http.Transport]. A replica that keeps failing or responding with status 503 is avoided for up
// to five seconds at a time.
func (d *Dialer) Transport() http.RoundTripper { return transport{d} }

type transport struct{ dialer *Dialer }

func newHTTPTransport(k *link) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			c, err := k.open(ctx)
			if err != nil {
				return nil, err
			}
			return c, nil
		},
		MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: idleConnTimeout,
		TLSHandshakeTimeout: 10 * time.Second, ExpectContinueTimeout: time.Second,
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
		if req.Context().Err() != nil {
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

// roundTrip makes one attempt. It ends the call, at the latest with the body of the response.
func (c call) roundTrip(req *http.Request, body *requestBody) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	end := sync.OnceFunc(func() { cancel(nil); c.end() })
	attempt := req.WithContext(ctx)
	if hasBody(req) {
		attempt.Body, body.sent = body, true
	}
	stop := func() bool { return true }
	if isIdempotent(req) {
		stop = c.link.onAbandon(cancel)
	}
	resp, err := c.link.http.RoundTrip(attempt)
	if !stop() && err == nil { // The body would fail, because ctx is about to be canceled.
		resp.Body.Close()
		err = mux.ErrUnresponsive
	}
	if err != nil {
		c.report(req.Context(), err)
		end()
		return nil, err
	}
	if resp.StatusCode == http.StatusServiceUnavailable {
		err = errUnavailable
	}
	c.report(req.Context(), err)
	resp.Request = req
	if conn, ok := resp.Body.(upgradedConn); ok {
		resp.Body = upgradedBody{conn, end}
	} else if resp.Body != http.NoBody {
		resp.Body = responseBody{resp.Body, end}
	} else {
		end()
	}
	return resp, nil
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
	end func()
}

func (b responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.end()
	}
	return n, err
}

func (b responseBody) Close() error {
	defer b.end()
	return b.ReadCloser.Close()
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
