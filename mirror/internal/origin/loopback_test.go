package origin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
)

// All names resolve to one server on the loopback interface. Only named.example is listed.
func TestLoopbackIsJudgedByAddress(t *testing.T) {
	var reached atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Host != "named.example":
			reached.Store(true)
			fmt.Fprint(w, `{"token":"t"}`)
		case r.URL.Path == "/redirect":
			http.Redirect(w, r, "http://inner.example/", http.StatusFound)
		case strings.HasPrefix(r.URL.Path, "/v2/") && r.Header.Get("Authorization") == "":
			w.Header().Set("Www-Authenticate", `Bearer realm="http://inner.example/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	do := func(q Request) func(*Client) error {
		return func(c *Client) error {
			q.Method = http.MethodGet
			resp, err := c.Do(t.Context(), q)
			if err == nil {
				resp.Body.Close()
			}
			return err
		}
	}
	inner := &url.URL{Scheme: "http", Host: "inner.example:80"}
	for name, send := range map[string]func(c *Client) error{ // unordered: each has its own client
		"name":          do(Request{URL: inner.String()}),
		"redirect":      do(Request{URL: "http://named.example/redirect"}),
		"token service": do(Request{URL: "http://named.example/v2/app/manifests/1", Repository: Repository{"named.example", "app"}}),
		"relay": func(c *Client) error {
			resp, err := Forwarder{Client: c}.RoundTrip(&http.Request{URL: inner, Header: http.Header{}})
			if err == nil {
				resp.Body.Close()
			}
			return err
		},
		"tunnel": func(c *Client) error {
			conn, err := c.OpenTunnel(t.Context(), inner, new(http.Request))
			if err == nil {
				conn.Close()
			}
			return err
		},
	} {
		for _, exposed := range []bool{true, false} {
			c, err := New(Config{Exposed: exposed, Named: func(u *url.URL) bool { return u.Host == "named.example" }})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			dial := c.defaultTransport.DialContext
			c.defaultTransport.Proxy = nil
			c.defaultTransport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
				return dial(ctx, network, server.Listener.Addr().String())
			}
			reached.Store(false)
			err = send(c)
			_, refused := errors.AsType[LoopbackError](err)
			if refused != exposed || Unavailable(err) || (exposed && reached.Load()) || len(c.Failures()) > 0 {
				t.Errorf("%s, exposed %t: got %v; reached: %t; failures: %v", name, exposed, err, reached.Load(), c.Failures())
			}
		}
	}
}
