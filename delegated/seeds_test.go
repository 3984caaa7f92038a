package delegated_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/delegated"
)

// A host name may resolve to several services. Seeds returns the nodes that respond, and an error
// for the other addresses.
func TestSeedsQueriesAllAddresses(t *testing.T) {
	t.Parallel()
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
	synctest.Test(t, func(t *testing.T) {
		for _, test := range []struct {
			status         int
			body, wantText string
		}{
			{http.StatusOK, "", "EOF"},
			{http.StatusOK, "{}", "no peer ID"},
			{http.StatusOK, `{"peer":{"ID":"x"}}`, "peer"},
			{http.StatusOK, strings.Repeat(" ", 1<<20), "EOF"},
			{http.StatusNotFound, "", "404"},
		} {
			found, err := delegated.Seeds{
				URL:    base,
				Client: &http.Client{Transport: fixedResponse{test.status, test.body}},
				Lookup: func(context.Context, string) ([]string, error) { return []string{"192.0.2.1"}, nil },
			}.Seeds(t.Context())
			if len(found) != 0 || err == nil || !strings.Contains(err.Error(), test.wantText) {
				t.Errorf("%d %.20q: %v, %v; want an error with %q", test.status, test.body, found, err, test.wantText)
			}
		}
		noSuchHost := errors.New("no such host")
		lookup := func(context.Context, string) ([]string, error) { return nil, noSuchHost }
		if _, err := (delegated.Seeds{URL: base, Lookup: lookup}).Seeds(t.Context()); !errors.Is(err, noSuchHost) {
			t.Errorf("unresolvable name: %v, want %v", err, noSuchHost)
		}
	})
}

// The default resolver and client need a real socket. On an overloaded host, Seeds may reach its
// fixed timeout first, so the test retries after a timeout.
func TestSeedsDefaultClient(t *testing.T) {
	s := httptest.NewServer(http.NotFoundHandler())
	defer s.Close()
	err := context.DeadlineExceeded
	for try := 0; try < 100 && errors.Is(err, context.DeadlineExceeded); try++ {
		_, err = delegated.Seeds{URL: s.URL}.Seeds(t.Context())
	}
	if err == nil || !strings.Contains(err.Error(), "404 Not Found") {
		t.Errorf("got %v, want status 404", err)
	}
}

// fixedResponse is a RoundTripper that returns the same response to every request.
type fixedResponse struct {
	status int
	body   string
}

func (f fixedResponse) RoundTrip(*http.Request) (*http.Response, error) {
	r := httptest.NewRecorder()
	r.WriteHeader(f.status)
	_, err := io.WriteString(r, f.body)
	return r.Result(), err
}
