package delegated_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/delegated"
)

// A host name may resolve to several services. Seeds returns the nodes that respond, and an error
// for the other addresses.
func TestSeedsQueriesAllAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 2)
		one, two := serve(t, nodes[0], delegated.Config{}), serve(t, nodes[1], delegated.Config{})
		at := map[string]*service{"192.0.2.1:8190": one, "[2001:db8::2]:8190": two}
		transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if s := at[addr]; s != nil {
				return s.listener.dial(ctx, network, addr)
			}
			return nil, errors.New(addr + " does not answer")
		}}
		found, err := delegated.Seeds{
			URL:    "http://tapestry.test:8190",
			Client: &http.Client{Transport: transport},
			Lookup: func(_ context.Context, host string) ([]string, error) {
				if host != "tapestry.test" {
					t.Errorf("looked up %s", host)
				}
				return []string{"192.0.2.1", "2001:db8::2", "192.0.2.3"}, nil
			},
		}.Seeds(t.Context())
		var ids []peer.ID
		for _, info := range found {
			if len(info.Addrs) == 0 {
				t.Errorf("%v has no addresses", info.ID)
			}
			ids = append(ids, info.ID)
		}
		want := sorted([]peer.ID{peerOf(nodes[0]), peerOf(nodes[1])})
		if got := sorted(ids); len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
			t.Errorf("found %v, want %v", got, want)
		}
		if err == nil || !strings.Contains(err.Error(), "192.0.2.3:8190 does not answer") {
			t.Errorf("error %v", err)
		}
	})
}

func TestSeedsErrors(t *testing.T) {
	for text, wantText := range map[string]string{
		"http://": "want http", "ftp://x": "want http", "http://x/path": "want http", "http://x?y": "want http", "http://x:port": "invalid port",
	} {
		if err := (delegated.Seeds{URL: text}).Check(); err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: %v", text, err)
		}
	}
	for body, wantText := range map[string]string{"": "EOF", "{}": "no peer ID", `{"peer":{"ID":"x"}}`: "peer", strings.Repeat(" ", 1<<20): "EOF"} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(body)) }))
		found, err := delegated.Seeds{URL: s.URL}.Seeds(t.Context())
		s.Close()
		if len(found) != 0 || err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%.20q: %v, %v", body, found, err)
		}
	}
	s := httptest.NewServer(http.NotFoundHandler())
	defer s.Close()
	if _, err := (delegated.Seeds{URL: s.URL}).Seeds(t.Context()); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("no service: %v", err)
	}
	u, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	u.Host = "nowhere.invalid"
	if _, err := (delegated.Seeds{URL: u.String()}).Seeds(t.Context()); err == nil {
		t.Error("a name that there is not has seeds")
	}
}
