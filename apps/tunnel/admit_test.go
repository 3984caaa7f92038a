package tunnel_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A fakeBackend is a server in memory.
type fakeBackend struct {
	delay time.Duration  // of each dial after the first probe
	serve func(net.Conn) // nil refuses those dials

	halfClose bool // serve can still write after the caller has ended its direction
}

type pipeConn struct{ net.Conn }

func (c pipeConn) CloseWrite() error { return c.Close() }

type halfClosableConn struct{ net.Conn }

func (halfClosableConn) CloseWrite() error { return nil }

// exposeFakes adds a replica of the service svc.
func exposeFakes(t *testing.T, o *tapestrytest.Overlay, zone string, backends ...fakeBackend) *tunnel.Forwarder {
	f := newForwarder(t, o, zone)
	var published atomic.Bool
	f.SetDial(func(ctx context.Context, address string) (net.Conn, error) {
		b := backends[address[0]-'a']
		client, server := net.Pipe()
		switch {
		case !published.Load():
		case !job.Sleep(ctx, b.delay): // bubble: the calling test's
			return nil, ctx.Err()
		case b.serve == nil:
			return nil, errors.New("refused")
		default:
			go func() {
				defer server.Close()
				b.serve(server)
			}()
		}
		if b.halfClose {
			return halfClosableConn{client}, nil
		}
		return pipeConn{client}, nil
	})
	for i := range backends {
		expose(t, f, fmt.Sprintf("%c:1", 'a'+i), "").await("is published")
	}
	published.Store(true)
	return f
}

// replyWith replies to each '?' with name, and closes the connection after any other byte.
func replyWith(name string) func(net.Conn) {
	return func(c net.Conn) {
		b := make([]byte, 1)
		for _, err := c.Read(b); err == nil && b[0] == '?'; _, err = c.Read(b) {
			fmt.Fprintln(c, name)
		}
	}
}

func TestBackendThatClosesIsEjected(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]service.DialOption{nil, {service.ClientAffinity()}} {
		for broken := range 2 {
			synctest.Test(t, func(t *testing.T) {
				o := newOverlay(t)
				backends := []fakeBackend{{serve: replyWith("ok")}, {serve: replyWith("ok")}}
				backends[broken].serve = func(net.Conn) {}
				exposeFakes(t, o, "", backends...)
				d := service.NewDialer(o.Add(""), opts...)
				var failures atomic.Int32
				var clients sync.WaitGroup
				for range 8 {
					clients.Go(func() {
						for range 50 {
							c := must(d.DialContext(t.Context(), "tcp", "svc"))
							if ask(c) == "" {
								failures.Add(1)
							} else {
								job.Sleep(t.Context(), 200*time.Millisecond)
							}
							c.Close()
						}
					})
				}
				clients.Wait()
				if failures.Load() > 40 {
					t.Errorf("affinity %v: %d of 400 calls have failed", opts != nil, failures.Load())
				}
			})
		}
	}
}

func TestAffinitySurvivesCancelRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOverlay(t)
		exposeFakes(t, o, "", fakeBackend{serve: replyWith("a")}, fakeBackend{serve: replyWith("b")})
		d := service.NewDialer(o.Add(""), service.ClientAffinity())
		dial := func() net.Conn { return must(d.DialContext(t.Context(), "tcp", "svc")) }
		first := ask(dial())
		for range 5 {
			for range 5 {
				c := dial()
				io.WriteString(c, "x")
				io.ReadAll(c)
				c.Close()
			}
			if got := ask(dial()); got != first {
				t.Fatalf("the caller has moved from %q to %q", first, got)
			}
		}
	})
}

func TestSlowDials(t *testing.T) {
	t.Parallel()
	after := func(seconds time.Duration) fakeBackend {
		return fakeBackend{delay: seconds * time.Second, serve: func(c net.Conn) {
			readMessage(c)
			io.WriteString(c, "HTTP/1.0 200 OK\r\n\r\n")
		}}
	}
	type backends = []fakeBackend
	for name, c := range map[string]struct {
		preferred, other backends
		seconds          time.Duration
		fails            bool
	}{
		"alone":            {preferred: backends{after(5)}, seconds: 5},
		"below the limit":  {preferred: backends{after(29)}, seconds: 29},
		"above the limit":  {preferred: backends{after(31)}, seconds: 30, fails: true},
		"fast backend":     {preferred: backends{after(99), after(0)}, seconds: 2},
		"slow backends":    {preferred: backends{after(5), after(5), after(5)}, seconds: 5},
		"refusing backend": {preferred: backends{after(5), {}}, seconds: 5},
		"fast replica":     {preferred: backends{after(99)}, other: backends{after(0)}, seconds: 2},
		"slow replicas":    {preferred: backends{after(15)}, other: backends{after(15)}, seconds: 17},
		"refusing replica": {preferred: backends{after(5)}, other: backends{{}}, seconds: 7},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := newOverlay(t)
				f := exposeFakes(t, o, "preferred", c.preferred...)
				if c.other != nil {
					exposeFakes(t, o, "other", c.other...)
				}
				d := service.NewDialer(o.Add("other"), service.Prefer("preferred"))
				for i, transport := range []http.RoundTripper{d.Transport(), &http.Transport{DialContext: d.DialContext}} {
					began := time.Now()
					resp, err := (&http.Client{Transport: transport}).Post("http://svc/", "", strings.NewReader("body"))
					if took := time.Since(began); (err != nil) != c.fails || took > (c.seconds+1)*time.Second {
						t.Errorf("call %d: %v after %v", i, err, took)
					}
					if err == nil {
						resp.Body.Close()
					}
				}
				job.Sleep(t.Context(), 31*time.Second)
				if len(c.preferred) == 1 && (len(f.Conditions()) > 0) != (c.preferred[0].delay > 30*time.Second) {
					t.Errorf("conditions: %v", f.Conditions())
				}
			})
		})
	}
}

func TestBackendThatClosesAfterHalfCloseIsEjected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOverlay(t)
		reply := func(text string) fakeBackend {
			return fakeBackend{halfClose: true, serve: func(c net.Conn) {
				job.Sleep(t.Context(), 200*time.Millisecond)
				if text != "" {
					io.WriteString(c, text)
				}
			}}
		}
		exposeFakes(t, o, "", reply("ok"), reply(""))
		d := service.NewDialer(o.Add(""))
		failures := 0
		for range 200 {
			c := must(d.DialContext(t.Context(), "tcp", "svc"))
			c.(interface{ CloseWrite() error }).CloseWrite()
			if got, _ := io.ReadAll(c); len(got) == 0 {
				failures++
			}
			c.Close()
		}
		if failures > 30 {
			t.Errorf("%d of 200 calls have failed", failures)
		}
	})
}

func TestAffinityIgnoresFailuresOfOtherCallers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOverlay(t)
		var first string
		// The first backend closes after any byte but '?', and the other always replies.
		serve := func(name string) func(net.Conn) {
			return func(c net.Conn) {
				replyWith(name)(c)
				if name != first {
					io.WriteString(c, "bye")
				}
			}
		}
		exposeFakes(t, o, "", fakeBackend{serve: serve("a")}, fakeBackend{serve: serve("b")})
		affine, other := service.NewDialer(o.Add(""), service.ClientAffinity()), service.NewDialer(o.Add(""))
		dial := func(d *service.Dialer) net.Conn { return must(d.DialContext(t.Context(), "tcp", "svc")) }
		first = ask(dial(affine))
		for range 10 {
			var conns []net.Conn
			for range 30 {
				conns = append(conns, dial(other))
			}
			for _, c := range conns {
				io.WriteString(c, "x")
				io.ReadAll(c)
				c.Close()
			}
			if got := ask(dial(affine)); got != first {
				t.Fatalf("the caller has moved from %q to %q", first, got)
			}
		}
	})
}

func TestSlowDialDelaysOnlyFirstCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOverlay(t)
		exposeFakes(t, o, "preferred", fakeBackend{delay: time.Hour})
		exposeFakes(t, o, "other", fakeBackend{serve: replyWith("ok")})
		d := service.NewDialer(o.Add("other"), service.Prefer("preferred"))
		for i := range 10 {
			began := time.Now()
			must(d.DialContext(t.Context(), "tcp", "svc")).Close()
			if took := time.Since(began); i > 0 && took > time.Second {
				t.Errorf("call %d has taken %v", i, took)
			}
			job.Sleep(t.Context(), 2*time.Second)
		}
	})
}

func TestSlowDialThatFailsDoesNotCutNextShort(t *testing.T) {
	t.Parallel()
	for broken := range 2 { // With affinity, the order of the backends is fixed.
		synctest.Test(t, func(t *testing.T) {
			o := newOverlay(t)
			works := fakeBackend{delay: time.Second, serve: replyWith("near")}
			backends := []fakeBackend{works, works}
			backends[broken] = fakeBackend{delay: 2100 * time.Millisecond}
			exposeFakes(t, o, "preferred", backends...)
			exposeFakes(t, o, "other", fakeBackend{serve: replyWith("far")})
			d := service.NewDialer(o.Add("other"), service.Prefer("preferred"), service.ClientAffinity())
			if got := ask(must(d.DialContext(t.Context(), "tcp", "svc"))); got != "near" {
				t.Errorf("the call has reached %q", got)
			}
		})
	}
}

func TestSlowDialOfSharedPicker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOverlay(t)
		exposeFakes(t, o, "", fakeBackend{delay: 15 * time.Second, serve: replyWith("ok")})
		d := service.NewDialer(o.Add(""))
		replica := must(d.DialContext(t.Context(), "tcp", "svc")).RemoteAddr().(service.Addr)
		if _, err := balancing.Of(d, "svc").Dial(t.Context(), replica.Peer); err != nil {
			t.Error(err)
		}
	})
}
