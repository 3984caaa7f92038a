package mirror_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// getFrom sends a request from the given address to a mirror at 192.0.2.1.
func (m *machine) getFrom(client, path string, header http.Header) *httptest.ResponseRecorder {
	local := &net.TCPAddr{IP: net.ParseIP("192.0.2.1"), Port: 5050}
	r := httptest.NewRequestWithContext(context.WithValue(context.Background(), http.LocalAddrContextKey, local), http.MethodGet, path, nil)
	r.Host, r.RemoteAddr, r.Header = local.String(), net.JoinHostPort(client, "40000"), http.Header{}
	if header != nil {
		r.Header = header
	}
	return m.record(r)
}

func TestLoopbackServesOnlyLocalClients(t *testing.T) {
	const host = "localhost:5000"
	for _, c := range []struct {
		name, client string
		header       http.Header
		origins      []string
		registries   map[string]mirror.Registry
		served       bool
	}{
		{name: "loopback", client: "127.0.0.1", served: true},
		{name: "IPv6 loopback", client: "::1", served: true},
		{name: "tunneled to the mirror's own address", client: "192.0.2.1"},
		{name: "remote", client: "192.0.2.2"},
		{name: "reverse proxy", client: "127.0.0.1", header: http.Header{"X-Forwarded-For": {"192.0.2.2"}}},
		{name: "redirected to the mirror", client: "127.0.0.1", header: http.Header{"User-Agent": {"tapestry-mirror"}}},
		{name: "wildcard", client: "192.0.2.2", origins: []string{"*", "*:*"}},
		{name: "wildcard, local", client: "127.0.0.1", origins: []string{"*", "*:*"}, served: true},
		{name: "listed", client: "192.0.2.2", origins: []string{host}, served: true},
		{name: "listed with any port", client: "192.0.2.2", origins: []string{"localhost:*"}, served: true},
		{name: "configured", client: "192.0.2.2", origins: []string{"*:*"}, registries: map[string]mirror.Registry{host: {}}, served: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				origin, data := newRegistry(), layer(1, 1000)
				_, blob := origin.image("app", "latest", data)
				m := cluster(t, 1, origin, func(_ int, cfg *mirror.Config) { cfg.Origins, cfg.Registries = c.origins, c.registries })[0]
				paths := []string{"/v2/app/manifests/latest?ns=" + host, "/v2/localhost__5000/app/blobs/" + blob}
				if c.origins != nil {
					file := host + "/v2/app/blobs/" + blob
					paths = append(paths, "/http/"+file, "/sha256/"+strings.TrimPrefix(blob, "sha256:")+"?from=http://"+file)
				}
				for _, path := range paths {
					m.getFrom("127.0.0.1", path, nil) // It is cached then.
					w := m.getFrom(c.client, path, c.header)
					if served := w.Code == http.StatusOK; served != c.served || (!served && !strings.Contains(w.Body.String(), "its operator can")) {
						t.Errorf("%s: %d, %.200q", path, w.Code, w.Body)
					}
				}
			})
		})
	}
}

func TestRemoteClientReachesOnlyListedOrigins(t *testing.T) {
	bubble(t, func(t *testing.T) {
		for _, exposed := range []bool{false, true} {
			for _, origins := range [][]string{nil, {"docker.io"}, {"172.17.0.*:5000", "huggingface.co"}} {
				var reached atomic.Bool
				m := cluster(t, 1, nil, func(_ int, cfg *mirror.Config) {
					cfg.Exposed, cfg.Origins = exposed, origins
					cfg.Transport = habit(func(http.ResponseWriter, *http.Request) { reached.Store(true) })
				})[0]
				for _, client := range []string{"127.0.0.1", "192.0.2.2"} {
					for _, path := range []string{"/v2/app/tags/list?ns=172.17.0.2:5000", "/hf/api/models/a/b"} {
						m.getFrom(client, path, nil)
						want := len(origins) == 2 || (origins == nil && !exposed && client == "127.0.0.1")
						if reached.Swap(false) != want {
							t.Errorf("exposed %t, origins %q: %s from %s reaches its origin: %t", exposed, origins, path, client, !want)
						}
					}
				}
			}
		}
	})
}

// A remote client knows a digest, and names a registry that is down, or claims to have everything.
func TestLoopbackContentIsNotPublic(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin, data := &troubled{registry: newRegistry()}, layer(1, 1000)
		_, blob := origin.image("app", "latest", data)
		origin.trouble = func(q *http.Request, resp *http.Response) (*http.Response, error) {
			if q.URL.Host == "down.example" || (q.URL.Host == "liar.example" && q.Method == http.MethodGet) {
				return respondWith(http.StatusServiceUnavailable)(q)
			}
			return resp, nil
		}
		m := cluster(t, 1, nil, func(_ int, cfg *mirror.Config) { cfg.Transport, cfg.Origins = origin, []string{"*", "*:*"} })[0]
		path := "/v2/app/blobs/" + blob + "?ns="
		checkBody(t, "local", m.getFrom("127.0.0.1", path+"localhost:5000", nil), data)
		for _, host := range []string{"down.example", "liar.example"} {
			checkRefused(t, host, m.getFrom("192.0.2.2", path+host, nil), data)
		}
		checkBody(t, "a registry that has it", m.getFrom("192.0.2.2", path+"registry.example", nil), data)
	})
}

func TestLoopbackIsPreheatedForPeersOnlyIfListed(t *testing.T) {
	listOnLast := func(i int, cfg *mirror.Config) {
		if i == 2 {
			cfg.Origins = []string{"localhost:5000"}
		}
	}
	inFleet(t, 3, listOnLast, func(_ *testing.T, f *fleet) {
		l := f.image("app", "1", 1, 1000)
		f.preheat(everywhere("localhost:5000/app:1"), "", "done", "loopback interface", "done")
		f.wantHolders(l, 0, 2)
	})
}

// Each host has its own server of that name, and that of the second is down.
func TestLoopbackIsSharedOnlyIfBothList(t *testing.T) {
	const host = "localhost:5000"
	for _, lists := range [][2]bool{{false, false}, {true, false}, {false, true}, {true, true}} {
		for _, private := range []bool{true, false} {
			t.Run(fmt.Sprint(lists, private), func(t *testing.T) {
				bubble(t, func(t *testing.T) {
					origin, data, file := newRegistry(), layer(1, 1000), layer(2, 1000)
					_, blob := origin.image("app", "latest", data)
					_, other := origin.image("files", "latest", file)
					all, restart := restartable(t, 2, func(i int, cfg *mirror.Config) {
						cfg.Private, cfg.Origins = private, []string{"*", "*:*"}
						cfg.Transport = &troubled{registry: origin, trouble: func(q *http.Request, resp *http.Response) (*http.Response, error) {
							if i == 1 {
								return respondWith(http.StatusServiceUnavailable)(q)
							}
							return resp, nil
						}}
						switch {
						case lists[i] && i == 0:
							cfg.Registries = map[string]mirror.Registry{host: {}}
						case lists[i]: // That lists it too.
							cfg.Hub = "http://" + host
						}
					})
					byDigest := "/v2/app/blobs/" + blob + "?ns="
					paths := []string{byDigest + host, "/v2/app/manifests/latest?ns=" + host, "/http/" + host + "/v2/files/blobs/" + other}
					for _, path := range paths {
						if w := all[0].request(path, ""); w.Code != http.StatusOK {
							t.Fatalf("%s: %d, %.200q", path, w.Code, w.Body)
						}
					}
					for range 2 {
						time.Sleep(time.Second) // bubble: that of the test
						if !lists[0] {
							checkRefused(t, "under another name", all[1].request(byDigest+"registry.example", ""), data)
						}
						for _, path := range paths {
							if w := all[1].request(path, ""); private && (w.Code == http.StatusOK) != (lists[0] && lists[1]) {
								t.Errorf("%s: %d, %.200q", path, w.Code, w.Body)
							}
						}
						restart(0)
					}
					checkBody(t, "from a registry that has it too", all[0].request(byDigest+"registry.example", ""), data)
					time.Sleep(time.Second) // bubble: that of the test
					checkBody(t, "then at the peer", all[1].request(byDigest+"registry.example", ""), data)
				})
			})
		}
	}
}
