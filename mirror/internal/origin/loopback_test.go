package origin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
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
	do := func(q Request) func(*Client, bool) error {
		return func(c *Client, remote bool) error {
			q.Method, q.Remote = http.MethodGet, remote
			resp, err := c.Do(t.Context(), q)
			if err == nil {
				resp.Body.Close()
			}
			return err
		}
	}
	inner := &url.URL{Scheme: "http", Host: "inner.example:80"}
	for name, send := range map[string]func(c *Client, remote bool) error{ // unordered: each has its own client
		"name":          do(Request{URL: inner.String()}),
		"redirect":      do(Request{URL: "http://named.example/redirect"}),
		"token service": do(Request{URL: "http://named.example/v2/app/manifests/1", Repository: Repository{"named.example", "app"}}),
		"relay": func(c *Client, remote bool) error {
			resp, err := Forwarder{Client: c, Remote: remote}.RoundTrip(&http.Request{URL: inner, Header: http.Header{}})
			if err == nil {
				resp.Body.Close()
			}
			return err
		},
		"tunnel": func(c *Client, remote bool) error {
			r := new(http.Request)
			if remote {
				r = r.WithContext(AsRemote(t.Context()))
			}
			conn, err := c.OpenTunnel(t.Context(), inner, r)
			if err == nil {
				conn.Close()
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := New(Config{Named: func(u *url.URL) bool { return u.Host == "named.example" }})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			dial := c.defaultTransport.DialContext
			c.defaultTransport.Proxy = nil
			c.defaultTransport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
				return dial(ctx, network, server.Listener.Addr().String())
			}
			for _, remote := range []bool{true, false, true} { // The last finds an idle connection.
				reached.Store(false)
				c.tokens.Remove(tokenKey{Repository{"named.example", "app"}, Credential{}.Fingerprint()})
				err := send(c, remote)
				_, refused := errors.AsType[loopbackError](err)
				if refused != remote || Unavailable(err) || (remote && reached.Load()) || len(c.Failures()) > 0 {
					t.Errorf("remote %t: got %v; reached: %t; failures: %v", remote, err, reached.Load(), c.Failures())
				}
			}
		})
	}
}

func TestLoopbackNamesSurviveRestart(t *testing.T) {
	cfg := Config{Named: func(*url.URL) bool { return false }, LoopbackFile: filepath.Join(t.TempDir(), "names")}
	start := func() *Client {
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		c.defaultTransport.Proxy = nil
		return c
	}
	for _, address := range []string{"127.0.0.1", "192.0.2.1", "::1"} {
		a := netip.MustParseAddr(address)
		ctx, err := start().confine(t.Context(), &url.URL{Scheme: "https", Host: "inner.example:5000"}, false)
		if err == nil {
			err = ctx.Value(dialCheckKey{}).(func(netip.Addr) error)(a)
		}
		if local := start().IsLocal("inner.example:5000/app"); err != nil || local != a.IsLoopback() {
			t.Errorf("after dialing %s: local: %t, %v", a, local, err)
		}
	}
}

// Behind a proxy, DNS may drop the queries for outside names.
func TestUnansweredLookupIsNotRepeated(t *testing.T) {
	c, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	usual := net.DefaultResolver
	defer func() { net.DefaultResolver = usual }()
	dialed := make(chan struct{})
	noteDial := sync.OnceFunc(func() { close(dialed) })
	for _, isRepeat := range []bool{false, true} {
		net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			if isRepeat {
				t.Error("the name is looked up again")
			}
			noteDial()
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		if c.resolvesToLoopback(t.Context(), "outside.example") {
			t.Error("a name without an address counts as loopback")
		}
		if c.unresolved.Has("outside.example") {
			<-dialed // The lookup goes on in the background, and must have read its resolver.
		}
	}
}
