package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/internal/base/unixsocket"
)

// grace is how long the client waits beyond a request's timeout, so that the daemon can report the
// timeout itself.
const grace = 2 * time.Second

// Client calls the control API of one daemon.
type Client struct {
	socket  string
	timeout time.Duration
	http    http.Client
}

// NewClient returns a client for the control socket at path. timeout bounds each request; if it is
// 0, only the request's context does.
func NewClient(path string, timeout time.Duration) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return unixsocket.Dial(ctx, path)
	}
	return &Client{socket: path, timeout: timeout, http: http.Client{Transport: &http.Transport{DialContext: dial}}}
}

// Publish asks the daemon to publish files.
func (c *Client) Publish(ctx context.Context, q PublishRequest) (PublishReply, error) {
	sent, err := call[publishReplyJSON](ctx, c, "publish", q)
	if err != nil {
		return PublishReply{}, err
	}
	return sent.decode()
}

// Unpublish asks the daemon to withdraw objects.
func (c *Client) Unpublish(ctx context.Context, q UnpublishRequest) (UnpublishReply, error) {
	return call[UnpublishReply](ctx, c, "unpublish", q)
}

// PublishObjects asks the daemon to publish objects that are not files.
func (c *Client) PublishObjects(ctx context.Context, q ObjectsRequest) (ObjectsReply, error) {
	return call[ObjectsReply](ctx, c, "publish-objects", q)
}

// UnpublishObjects asks the daemon to withdraw objects published with PublishObjects.
func (c *Client) UnpublishObjects(ctx context.Context, q ObjectsRequest) (ObjectsReply, error) {
	return call[ObjectsReply](ctx, c, "unpublish-objects", q)
}

// Drain asks the daemon to withdraw all objects until it is restarted.
func (c *Client) Drain(ctx context.Context, q DrainRequest) (ObjectsReply, error) {
	return call[ObjectsReply](ctx, c, "drain", q)
}

// Locate asks for the servers of an object.
func (c *Client) Locate(ctx context.Context, q LocateRequest) (LocateReply, error) {
	return call[LocateReply](ctx, c, "locate", q)
}

// Route sends a message to an object or a node.
func (c *Client) Route(ctx context.Context, q RouteRequest) (RouteReply, error) {
	return call[RouteReply](ctx, c, "route", q)
}

// Nodes lists the nodes of the overlay with their attributes.
func (c *Client) Nodes(ctx context.Context, q NodesRequest) (tapestry.NodeList, error) {
	return call[tapestry.NodeList](ctx, c, "nodes", q)
}

// Multicast sends a message to all nodes under a prefix.
func (c *Client) Multicast(ctx context.Context, q MulticastRequest) (MulticastReply, error) {
	return call[MulticastReply](ctx, c, "multicast", q)
}

// Explain asks for a hop-by-hop trace of a lookup.
func (c *Client) Explain(ctx context.Context, q ExplainRequest) (ExplainReply, error) {
	return call[ExplainReply](ctx, c, "explain", q)
}

// Status asks for the state of the daemon.
func (c *Client) Status(ctx context.Context, q StatusRequest) (StatusReply, error) {
	reply, err := call[StatusReply](ctx, c, "status", q)
	// A daemon refuses a selection that is too large, or unknown to it, and may hang up before it has
	// read that.
	if err != nil && q.Only != nil && (errors.Is(err, ErrOldDaemon) || CodeOf(err) == BadRequest || CodeOf(err) == NoDaemon) {
		q.Only = nil
		return c.Status(ctx, q)
	}
	return reply, err
}

// Examine asks for the readings that tapestry doctor checks.
func (c *Client) Examine(ctx context.Context, q ExamineRequest) (ExamineReply, error) {
	return call[ExamineReply](ctx, c, "examine", q)
}

// Fetch asks the daemon to download a file and returns its content.
func (c *Client) Fetch(ctx context.Context, g tapestry.GUID) (io.ReadCloser, Fetched, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url("objects/"+g.String()), nil)
	if err != nil {
		return nil, Fetched{}, err
	}
	ctx, stop := c.whileResponsive(ctx)
	response, err := c.send(r.WithContext(ctx))
	if err != nil {
		stop()
		return nil, Fetched{}, err
	}
	var got Fetched
	if err := json.Unmarshal([]byte(response.Header.Get(fetchedHeader)), &got); err != nil {
		response.Body.Close()
		stop()
		return nil, got, fmt.Errorf("daemon response: header %s: %w", fetchedHeader, err)
	}
	return body{response.Body, c, stop}, got, nil
}

// body wraps a response body to detect a daemon that exits before the body is complete.
type body struct {
	io.ReadCloser
	client *Client
	stop   context.CancelFunc
}

// Close implements io.Closer.
func (b body) Close() error {
	defer b.stop()
	return b.ReadCloser.Close()
}

// Read implements io.Reader.
func (b body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = b.client.translateDisconnect(err)
	}
	return n, err
}

func url(path string) string { return "http://daemon/v1/" + path }

// newRequest returns the request for the operation name, with q as its JSON body.
func newRequest(ctx context.Context, name string, q any) (*http.Request, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	return http.NewRequestWithContext(ctx, http.MethodPost, url(name), bytes.NewReader(body))
}

// post sends q to the operation name.
func (c *Client) post(ctx context.Context, name string, q any) (*http.Response, error) {
	r, err := newRequest(ctx, name, q)
	if err != nil {
		return nil, err
	}
	return c.send(r)
}

// call sends one request and decodes the reply.
func call[A any](ctx context.Context, c *Client, name string, q any) (a A, err error) {
	if c.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout+grace)
		defer cancel()
	}
	response, err := c.post(ctx, name, q)
	if err != nil {
		return a, err
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&a); err != nil {
		return a, c.translateDisconnect(fmt.Errorf("daemon response: %w", err))
	}
	return a, nil
}

// translateDisconnect returns a NoDaemon error if err means that the daemon exited during a
// request, and err otherwise. The result does not wrap io.EOF, which callers would mistake for the
// normal end of their input.
func (c *Client) translateDisconnect(err error) error {
	isEOF := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	if isEOF || socket.IsError(err, syscall.ECONNRESET) || socket.IsError(err, syscall.EPIPE) {
		return Errorf(NoDaemon, "the daemon at %s exited before responding; the request may be partly done", c.socket)
	}
	return err
}

// send performs r and converts an error response to an *Error. The caller must close the body.
func (c *Client) send(r *http.Request) (*http.Response, error) {
	if c.timeout > 0 {
		r.Header.Set(timeoutHeader, c.timeout.String())
	}
	response, err := c.http.Do(requestProgress(r))
	var dialing *net.OpError
	var cause *Error
	switch {
	case errors.As(err, &cause):
		return nil, cause
	case errors.As(err, &dialing) && dialing.Op == "dial":
		return nil, Errorf(NoDaemon, "no daemon answers at %s: %v", c.socket, dialing.Err)
	case errors.Is(err, context.Canceled):
		return nil, &Error{Canceled, "canceled before the daemon responded"}
	case errors.Is(err, context.DeadlineExceeded):
		return nil, &Error{Timeout, "timed out waiting for the daemon"}
	case err != nil:
		return nil, c.translateDisconnect(err)
	case response.StatusCode == http.StatusOK, response.StatusCode == http.StatusSwitchingProtocols:
		return response, nil
	}
	defer response.Body.Close()
	var failure errorBody
	if err := json.NewDecoder(response.Body).Decode(&failure); err != nil && response.StatusCode == http.StatusNotFound {
		return nil, ErrOldDaemon
	} else if err != nil {
		return nil, c.translateDisconnect(fmt.Errorf("daemon response %s: %w", response.Status, err))
	}
	if failure.Sensitive != nil {
		failure.Sensitive.Message = failure.Error.Message
		return nil, failure.Sensitive
	}
	return nil, explainUnknownOption(&failure.Error)
}
