package origin

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/net/proxy"
)

// ErrLoop reports that the mirror's own proxy has passed a request back to it.
var ErrLoop = errors.New("the mirror is its own proxy; start the daemon without http_proxy and https_proxy, or with another proxy in them")

// loopMark ends the User-Agent of this process's requests to a proxy. The header Via would serve
// too, but makes nginx stop compressing.
var loopMark = "(" + rand.Text()[:8] + ")"

// HasLooped reports whether this process has sent r.
func HasLooped(r *http.Request) bool { return strings.Contains(r.UserAgent(), loopMark) }

// detectLoop checks a proxy's response to a CONNECT.
func detectLoop(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	if resp.StatusCode == http.StatusLoopDetected {
		return ErrLoop
	}
	return nil
}

// network returns the transport whose dialer and proxy lead to origins, or nil if Config.Transport
// has none.
func (c *Client) network() *http.Transport {
	if c.cfg.Transport == nil {
		return c.defaultTransport
	}
	t, _ := c.cfg.Transport.(*http.Transport)
	return t
}

// proxyFor returns the proxy for u, or nil.
func (c *Client) proxyFor(u *url.URL) (*url.URL, error) {
	if t := c.network(); t != nil && t.Proxy != nil {
		return t.Proxy(&http.Request{URL: u})
	}
	return nil, nil
}

// setUserAgent adds loopMark to agent if a proxy is going to read r.
func (c *Client) setUserAgent(r *http.Request, agent string) {
	if via, _ := c.proxyFor(r.URL); via != nil && r.URL.Scheme == "http" { // The transport reports an error.
		agent += " " + loopMark
	}
	r.Header.Set("User-Agent", agent)
}

// OpenTunnel connects to the host and port of target for a client's tunnel, through the mirror's
// own proxy if it has one. r is the client's request. The origin gets nothing from the mirror.
func (c *Client) OpenTunnel(ctx context.Context, target *url.URL, r *http.Request) (net.Conn, error) {
	t, ip := c.network(), net.ParseIP(target.Hostname())
	switch {
	case c.cfg.Offline:
		return nil, errOffline
	case t == nil || t.DialContext == nil:
		return nil, errors.New("a tunnel needs a Config.Transport that is an *http.Transport with DialContext")
	case ip.IsLinkLocalUnicast() || ip.IsUnspecified():
		return nil, fmt.Errorf("refusing to connect to %s, which is on this machine or its link", target.Host)
	}
	if err := c.CheckLoopback(r, target); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.confine(ctx, target), responseTimeout)
	defer cancel()
	via, err := c.proxyFor(target)
	switch {
	case err != nil:
		return nil, err
	case via == nil:
		return t.DialContext(ctx, "tcp", target.Host)
	}
	port := cmp.Or(via.Port(), map[string]string{"http": "80", "https": "443"}[via.Scheme], "1080")
	conn, err := t.DialContext(ctx, "tcp", net.JoinHostPort(via.Hostname(), port))
	if err != nil {
		return nil, err
	}
	if via.Scheme == "https" {
		conn = tls.Client(conn, &tls.Config{ServerName: via.Hostname()})
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := connect(conn, via, target.Host, extendUserAgent(r.Header)+" "+loopMark); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// dialed is a proxy.Dialer for a connection that exists. Package proxy would hide its CloseWrite.
type dialed struct{ conn net.Conn }

// Dial implements proxy.Dialer.
func (d dialed) Dial(_, _ string) (net.Conn, error) { return d.conn, nil }

// connect asks the proxy at the other end of conn for a tunnel to address.
func connect(conn net.Conn, via *url.URL, address, agent string) error {
	if strings.HasPrefix(via.Scheme, "socks") {
		socks, err := proxy.FromURL(via, dialed{conn})
		if err == nil {
			_, err = socks.Dial("tcp", address)
		}
		return err
	}
	q := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{"User-Agent": {agent}}}
	if via.User != nil {
		password, _ := via.User.Password()
		q.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(via.User.Username()+":"+password)))
	}
	if err := q.Write(conn); err != nil {
		return err
	}
	// The origin's first bytes may follow the header, and must stay in conn.
	byteWise := readerFunc(func(p []byte) (int, error) { return conn.Read(p[:1]) })
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(byteWise, maxErrorBody)), q)
	switch {
	case err != nil:
		return fmt.Errorf("proxy %s: %w", via.Host, err)
	case resp.StatusCode == http.StatusLoopDetected:
		return ErrLoop
	case resp.StatusCode/100 != 2:
		return fmt.Errorf("proxy %s responds with %s", via.Host, resp.Status)
	}
	return nil
}
