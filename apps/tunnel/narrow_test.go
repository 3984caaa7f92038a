package tunnel_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

func (h *host) expectNarrowed(keys string, s tunnel.Settings) {
	h.t.Helper()
	if got := strings.Join(h.Narrow(s), " "); got != keys {
		h.t.Fatalf("%+v has narrowed %q, want %q", s, got, keys)
	}
}

func TestNarrowOnlyExcludes(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	server, c := newHost(t, o), newCaller(newHost(t, o))
	entry := "svc=" + named(t, "a")
	server.configure("expose " + entry)
	server.await("is published")
	exposing := func(text string) tunnel.Settings {
		return tunnel.Settings{Expose: []tunnel.ExposeSpec{must(tunnel.ParseExpose(text))}}
	}
	server.expectNarrowed("", exposing("other=1 allow=[]"))
	server.expectNarrowed("expose", exposing(entry+" allow="+c.id.String()))

	for keys, settings := range map[string]func(options string) tunnel.Settings{
		"connect": func(options string) tunnel.Settings {
			return tunnel.Settings{Connect: []tunnel.ConnectSpec{must(tunnel.ParseConnect("SVC=1 " + options))}}
		},
		"proxy_names": func(options string) tunnel.Settings {
			return tunnel.Settings{Proxy: must(tunnel.ParseProxy("1", []string{"svc " + options}))}
		},
	} {
		byNodeID := "peer=" + tapestry.NodeIDFromPeer(server.id).String()
		c.expectNarrowed(keys, settings(byNodeID))
		open := c.expect("a")
		c.expectNarrowed("", settings("peer="+server.id.String()))
		c.expectNarrowed(keys, settings("peer="+c.id.String()))
		awaitEnd(open)
		c.expectNarrowed("", settings("peer="+server.id.String()))
		c.expectNarrowed("", settings(""))
		c.expect("")
		c.reload()
	}

	open := c.expect("a")
	server.expectNarrowed("expose", exposing("SVC=1 allow="+server.id.String()))
	awaitEnd(open)
	server.expectNarrowed("", exposing(entry+" allow="+c.id.String()))
	server.expectNarrowed("", exposing(entry))
	c.expect("")
}

// An entry whose address changes is drained, but not for a peer that the new entry excludes.
func TestChangeOfAddressDelaysNoRevocation(t *testing.T) {
	t.Parallel()
	o := newOverlay(t)
	server, c := newDrainingHost(t, o, time.Hour), newCaller(newDrainingHost(t, o, time.Hour))
	server.configure("expose svc=" + named(t, "a"))
	server.await("is published")

	open := c.expect("a")
	server.configure("expose svc=" + named(t, "a") + " allow=" + c.id.String())
	for way, conn := range open {
		if ask(conn) != "a" {
			t.Fatalf("the connection through the %s was not drained", way)
		}
	}
	server.configure("expose svc=" + named(t, "a") + " allow=[]")
	awaitEnd(open)

	server = newHost(t, o)
	server.configure("expose svc=" + named(t, "b"))
	server.await("is published")
	pin := " peer=" + server.id.String()
	for _, revocation := range [][]string{
		{"proxy localhost:0", "connect svc=localhost:0 peer=[]"},
		{"proxy localhost:0", "name svc peer=[]"},
		{"proxy localhost:0", "name other", "connect svc=localhost:0 peer=[]"},
	} {
		c := newCaller(newDrainingHost(t, o, time.Hour))
		c.configure("proxy 0", "connect svc=0"+pin, "name svc"+pin)
		open := c.expect("b")
		c.configure("proxy localhost:0", "connect svc=localhost:0"+pin)
		for way, conn := range open {
			if ask(conn) != "b" {
				t.Fatalf("the connection through the %s was not drained", way)
			}
		}
		c.configure(revocation...)
		awaitEnd(open)
	}
}
