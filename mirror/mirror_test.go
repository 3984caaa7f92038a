package mirror_test

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func digestOf(data []byte) string {
	sum := sha256.Sum256(data)
	return "sha256:" + hex.EncodeToString(sum[:])
}

func layer(seed byte, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

// registry is the origin: an http.RoundTripper for the mirrors.
type registry struct {
	mu     sync.Mutex
	files  map[string][]byte // by path
	tags   map[string]string // digests by path
	cdn    map[string]string // paths that lead to another host, and the path there
	secret string            // the Authorization that it wants; empty: none
	down   bool
	vague  bool           // it sends no Content-Length
	status int            // the status of all responses, if not 0
	rate   int            // bytes per second; 0: no limit
	free   time.Time      // when its link is idle again
	sent   int            // bytes
	asked  map[string]int // requests by method and path
}

func newRegistry() *registry {
	return &registry{files: map[string][]byte{}, tags: map[string]string{}, cdn: map[string]string{}, asked: map[string]int{}}
}

// image adds an image with one layer and a tag. It returns the digests of the manifest and layer.
func (r *registry) image(name, tag string, data []byte) (manifest, blob string) {
	blob = digestOf(data)
	document := fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{},"layers":[{"digest":"%s"}]}`, blob)
	manifest = digestOf(document)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.files["/v2/"+name+"/blobs/"+blob], r.files["/v2/"+name+"/manifests/"+manifest] = data, document
	r.tags["/v2/"+name+"/manifests/"+tag] = manifest
	return manifest, blob
}

func (r *registry) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

// RoundTrip implements http.RoundTripper.
func (r *registry) RoundTrip(q *http.Request) (*http.Response, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down {
		return nil, errors.New("no route to host")
	}
	r.asked[q.Method+" "+q.URL.Path]++
	w := httptest.NewRecorder()
	at := q.URL.Path
	if d, ok := r.tags[at]; ok {
		at = at[:strings.LastIndex(at, "/")+1] + d
	}
	data, ok := r.files[at]
	switch {
	case r.status != 0:
		w.Header().Set("Retry-After", "7")
		http.Error(w, "not now", r.status)
	case r.secret != "" && q.Header.Get("Authorization") != r.secret:
		w.Header().Set("WWW-Authenticate", `Basic realm="here"`)
		http.Error(w, "who are you?", http.StatusUnauthorized)
	case r.cdn[at] != "":
		w.Header().Set("X-Linked-Etag", fmt.Sprintf("%q", r.cdn[at][1:]))
		w.Header().Set("X-Linked-Size", fmt.Sprint(len(r.files[r.cdn[at]])))
		w.Header().Set("X-Repo-Commit", "c0ffee")
		w.Header().Set("X-Xet-Hash", "elsewhere")
		http.Redirect(w, q, "https://cdn.example"+r.cdn[at], http.StatusFound)
	case !ok:
		http.Error(w, "no such thing", http.StatusNotFound)
	default:
		w.Header().Set("Docker-Content-Digest", at[strings.LastIndex(at, "/")+1:])
		http.ServeContent(w, q, "", time.Time{}, bytes.NewReader(data))
	}
	r.sent += w.Body.Len()
	answer := w.Result()
	answer.Request, answer.ContentLength = q, int64(w.Body.Len())
	if r.vague {
		answer.ContentLength = -1
		answer.Header.Del("Content-Length")
	}
	if r.rate > 0 {
		answer.Body = &slow{answer.Body, r, q}
	}
	return answer, nil
}

// slow is a body that takes its time: all requests share the registry's link.
type slow struct {
	io.ReadCloser
	of *registry
	q  *http.Request
}

func (s *slow) Read(b []byte) (int, error) {
	n, err := s.ReadCloser.Read(b[:min(len(b), 64<<10)])
	s.of.mu.Lock()
	if now := time.Now(); s.of.free.Before(now) {
		s.of.free = now
	}
	s.of.free = s.of.free.Add(time.Duration(n) * time.Second / time.Duration(s.of.rate))
	wait := time.Until(s.of.free)
	s.of.mu.Unlock()
	if err := sleep(s.q, wait); err != nil {
		return 0, err
	}
	return n, err
}

// machine is a host with a mirror.
type machine struct {
	*mirror.Mirror
	host    host.Host
	node    *tapestry.Node
	metrics *prometheus.Registry
	net     *p2ptest.Net
}

// cluster returns machines with mirrors. Even ones are in one zone, and odd ones in another.
func cluster(t *testing.T, count int, origin *registry, change func(int, *mirror.Config)) []*machine {
	t.Helper()
	return clusterOn(t, p2ptest.Config{Seed: 1}, count, origin, change)
}

// clusterOn is cluster in another network.
func clusterOn(t *testing.T, network p2ptest.Config, count int, origin *registry, change func(int, *mirror.Config)) (all []*machine) {
	t.Helper()
	if network.Latency == nil {
		network.Latency = func(int, int) time.Duration { return time.Millisecond }
	}
	folders := make([]string, count)
	for i := range folders {
		folders[i] = t.TempDir() // It is removed after the hosts have closed, whose streams may have files open.
	}
	net := p2ptest.NewNet(t, network)
	for i := range count {
		zone := fmt.Sprintf("eu/%c", 'a'+i%2)
		h := net.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
		node := nodetest.New(t, h, tapestry.WithZone(zone), tapestry.WithTrustedMembers())
		var seeds []peer.AddrInfo
		if i > 0 {
			seeds = append(seeds, *host.InfoFromHost(all[0].host))
		}
		if err := node.Join(t.Context(), seeds...); err != nil {
			t.Fatal(err)
		}
		metrics := prometheus.NewRegistry()
		cfg := mirror.Config{Node: node, Host: h, Folder: folders[i], Zone: zone, Transport: origin, Metrics: metrics}
		if change != nil {
			change(i, &cfg)
		}
		m, err := mirror.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		all = append(all, &machine{m, h, node, metrics, net})
	}
	time.Sleep(20 * time.Second) // bubble: that of the test
	return all
}

func (m *machine) get(path string, headers ...string) *httptest.ResponseRecorder {
	q := httptest.NewRequest(http.MethodGet, path+"?ns=registry.example", nil)
	for i := 0; i < len(headers); i += 2 {
		q.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	m.ServeHTTP(w, q)
	return w
}

// received returns how many bytes a mirror has got, by where they came from.
func (m *machine) received(t *testing.T) map[string]int {
	t.Helper()
	families, err := m.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	from := map[string]int{}
	for _, f := range families {
		for _, x := range f.Metric {
			if f.GetName() == "tapestry_mirror_received_bytes_total" {
				from[x.Label[0].GetValue()] = int(x.Counter.GetValue())
			}
		}
	}
	return from
}

func checkBody(t *testing.T, what string, w *httptest.ResponseRecorder, want []byte) {
	t.Helper()
	if w.Code != http.StatusOK || !bytes.Equal(w.Body.Bytes(), want) {
		t.Errorf("%s: %d, %d bytes, want %d: %.200s", what, w.Code, w.Body.Len(), len(want), w.Body)
	}
}

// The first machine pulls from the origin, and the next from that machine. Both serve the image in
// an outage.
func TestImageComesFromNearestPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 3<<20)
		manifest, blob := origin.image("app", "latest", data)
		all := cluster(t, 6, origin, nil)
		pull := func(what string, m *machine) {
			t.Helper()
			w := m.get("/v2/app/manifests/latest")
			checkBody(t, what+", tag", w, origin.files["/v2/app/manifests/"+manifest])
			if h := w.Header(); h.Get("Content-Type") != "application/vnd.oci.image.manifest.v1+json" || h.Get("Docker-Content-Digest") != manifest {
				t.Errorf("%s: headers %v", what, h)
			}
			checkBody(t, what+", layer", m.get("/v2/app/blobs/"+blob), data)
		}
		pull("the first", all[0])
		time.Sleep(time.Second)
		pull("the next in its zone", all[2])
		if from := all[2].received(t); from["zone"] != len(data)+len(origin.files["/v2/app/manifests/"+manifest]) || from["origin"] > 0 {
			t.Errorf("it came from %v", from)
		}
		origin.set(func() { origin.down = true })
		pull("without the origin", all[0])
		pull("without the origin", all[2])
		if w := all[2].get("/v2/other/manifests/latest"); w.Code != http.StatusBadGateway {
			t.Errorf("never asked for: %d", w.Code)
		}
		part := all[0].get("/v2/app/blobs/"+blob, "Range", "bytes=100-199")
		if part.Code != http.StatusPartialContent || !bytes.Equal(part.Body.Bytes(), data[100:200]) {
			t.Errorf("a part: %d, %d bytes", part.Code, part.Body.Len())
		}
	})
}

// A client that the origin refuses does not get an image from the cache or from a peer.
func TestOriginControlsAccess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 1000)
		_, blob := origin.image("secret", "latest", data)
		origin.secret = "Basic right"
		all := cluster(t, 2, origin, nil)
		for range 2 {
			for i, m := range all {
				for _, path := range []string{"/v2/secret/manifests/latest", "/v2/secret/blobs/" + blob} {
					w := m.get(path)
					if w.Code != http.StatusUnauthorized || w.Header().Get("WWW-Authenticate") == "" {
						t.Errorf("machine %d, %s: %d %v", i, path, w.Code, w.Header())
					}
					if w := m.get(path, "Authorization", "Basic right"); w.Code != http.StatusOK {
						t.Errorf("machine %d, %s, admitted: %d", i, path, w.Code)
					}
				}
			}
		}
		origin.set(func() { origin.secret = "" })
		if w := all[0].get("/v2/public/blobs/" + blob); w.Code != http.StatusNotFound {
			t.Errorf("by the name of another repository: %d", w.Code)
		}
	})
}

// When a peer dies, its followers fetch only what they lack.
func TestDownloadSurvivesDeadPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 8<<20)
		origin.rate = 1 << 20
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 4, origin, nil)
		var pulls sync.WaitGroup
		for i, m := range all {
			pulls.Go(func() {
				time.Sleep(time.Duration(i) * 500 * time.Millisecond)
				if w := m.get("/v2/app/blobs/" + blob); i > 0 && (w.Code != http.StatusOK || !bytes.Equal(w.Body.Bytes(), data)) {
					t.Errorf("machine %d: %d, %d bytes", i, w.Code, w.Body.Len())
				}
			})
		}
		time.Sleep(4 * time.Second)
		all[0].Close()
		all[0].node.Close()
		all[0].host.Close()
		pulls.Wait()
		t.Logf("the origin has sent %.2f times its size", float64(origin.sent)/float64(len(data)))
		if origin.sent > 2*len(data) {
			t.Error("too much")
		}
	})
}

// One machine stores other bytes under the digests of two layers.
func TestCorruptPeerIsNotUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, large, small, folder := newRegistry(), layer(1, 2<<20), layer(3, 1000), t.TempDir()
		if err := os.Mkdir(filepath.Join(folder, "sha256"), 0o700); err != nil {
			t.Fatal(err)
		}
		for _, data := range [][]byte{large, small} {
			origin.image("app", "latest", data)
			name := filepath.Join(folder, "sha256", strings.TrimPrefix(digestOf(data), "sha256:"))
			if err := os.WriteFile(name, layer(2, len(data)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		all := cluster(t, 3, origin, func(i int, cfg *mirror.Config) {
			if i == 1 {
				cfg.Folder = folder
			}
		})
		checkBody(t, "small", all[2].get("/v2/app/blobs/"+digestOf(small)), small)
		checkBody(t, "large", all[0].get("/v2/app/blobs/"+digestOf(large)), large)
	})
}

func TestLayerLargerThanCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 1<<20)
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 1, origin, func(_ int, cfg *mirror.Config) { cfg.MaxBytes = 1000 })
		checkBody(t, "too large", all[0].get("/v2/app/blobs/"+blob), data)
		part := all[0].get("/v2/app/blobs/"+blob, "Range", "bytes=100-199")
		if part.Code != http.StatusPartialContent || !bytes.Equal(part.Body.Bytes(), data[100:200]) {
			t.Errorf("a part: %d, %d bytes", part.Code, part.Body.Len())
		}
	})
}

func TestOriginWithoutContentLength(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 3<<20)
		manifest, blob := origin.image("app", "latest", data)
		origin.vague = true
		all := cluster(t, 1, origin, nil)
		checkBody(t, "manifest", all[0].get("/v2/app/manifests/latest"), origin.files["/v2/app/manifests/"+manifest])
		checkBody(t, "layer", all[0].get("/v2/app/blobs/"+blob), data)
		large := layer(2, 5<<20) // too large to buffer
		_, blob = origin.image("app", "large", large)
		checkBody(t, "large layer", all[0].get("/v2/app/blobs/"+blob), large)
		origin.set(func() { origin.files["/v2/app/blobs/"+blob] = layer(3, 5<<20) })
		defer func() {
			if recover() != http.ErrAbortHandler {
				t.Error("wrong bytes were not cut off")
			}
		}()
		all[0].get("/v2/app/blobs/" + blob)
	})
}

// A mirror refers requesters to earlier ones, so it accepts only a requester's own address.
func TestPeerCannotGiveAnothersAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 3<<20)
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 3, origin, nil)
		checkBody(t, "layer", all[0].get("/v2/app/blobs/"+blob), data)
		sum := sha256.Sum256(data)
		name, err := multihash.Encode(sum[:], multihash.SHA2_256)
		if err != nil {
			t.Fatal(err)
		}
		for who, want := range map[*machine]int{all[1]: http.StatusSwitchingProtocols, all[2]: http.StatusBadRequest} {
			s, err := all[1].node.OpenStreamTo(t.Context(), *host.InfoFromHost(all[0].host), tapestry.GUIDFromMultihash(name), mirror.App)
			if err != nil {
				t.Fatal(err)
			}
			about, err := json.Marshal(host.InfoFromHost(who.host))
			if err != nil {
				t.Fatal(err)
			}
			q := httptest.NewRequest(http.MethodGet, "http://mirror/"+hex.EncodeToString(sum[:]), nil)
			q.Header.Set("Range", "bytes=0--1")
			q.Header.Set("Upgrade", "tapestry-transfer")
			q.Header.Set("Tapestry-Peer", string(about))
			if err := q.Write(s); err != nil {
				t.Fatal(err)
			}
			if got, err := http.ReadResponse(bufio.NewReader(s), q); err != nil || got.StatusCode != want {
				t.Errorf("%v, %v; want %d", got, err, want)
			}
			s.Reset()
		}
	})
}

func TestRestartKeepsImagesAndTags(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 1000)
		manifest, blob := origin.image("app", "latest", data)
		var cfg mirror.Config
		m := cluster(t, 1, origin, func(_ int, c *mirror.Config) { cfg = *c })[0]
		checkBody(t, "tag", m.get("/v2/app/manifests/latest"), origin.files["/v2/app/manifests/"+manifest])
		checkBody(t, "layer", m.get("/v2/app/blobs/"+blob), data)
		m.Close()
		origin.set(func() { origin.down = true })
		cfg.Metrics = nil
		again, err := mirror.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer again.Close()
		m.Mirror = again
		checkBody(t, "tag, started again", m.get("/v2/app/manifests/latest"), origin.files["/v2/app/manifests/"+manifest])
		checkBody(t, "layer, started again", m.get("/v2/app/blobs/"+blob), data)
	})
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := cluster(t, 1, newRegistry(), func(_ int, cfg *mirror.Config) { cfg.Origins = []string{"registry.*"} })[0]
		for path, want := range map[string]int{
			"/v2/": 200, "/": 404, "/v2/x": 404, "/v2/x/blobs/sha256:12": 400, "/v2/x/blobs/" + digestOf(nil): 404,
			"/v2/x/manifests/latest": 404, "/v2/x/tags/list": 404,
		} {
			if w := m.get(path); w.Code != want {
				t.Errorf("%s: %d, want %d", path, w.Code, want)
			}
		}
		for q, want := range map[*http.Request]int{
			httptest.NewRequest(http.MethodPut, "/v2/x/manifests/latest", nil):                       405,
			httptest.NewRequest(http.MethodGet, "/v2/x/manifests/latest?ns=elsewhere.org", nil):      404,
			httptest.NewRequest(http.MethodGet, "/v2/x/manifests/latest?ns=user@host/path", nil):     400,
			httptest.NewRequest(http.MethodGet, "/v2/registry.example/x/manifests/latest", nil):      404,
			httptest.NewRequest(http.MethodHead, "/v2/registry.example/x/blobs/"+digestOf(nil), nil): 404,
		} {
			w := httptest.NewRecorder()
			if m.ServeHTTP(w, q); w.Code != want {
				t.Errorf("%s %s: %d, want %d", q.Method, q.URL, w.Code, want)
			}
		}
	})
}

// Large files come from peers, and small ones from stored responses during an outage.
func TestModelComesFromNearestPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub, weights := newRegistry(), layer(1, 3<<20)
		sum := strings.TrimPrefix(digestOf(weights), "sha256:")
		hub.cdn["/team/model/resolve/main/weights"], hub.files["/"+sum] = "/"+sum, weights
		hub.files["/team/model/resolve/main/config.json"] = []byte("{}")
		hub.files["/api/models/team/model/revision/main"] = []byte(`{"sha":"c0ffee"}`)
		all := cluster(t, 3, hub, nil)
		for round := range 2 {
			for i, m := range []*machine{all[0], all[2]} {
				what := fmt.Sprintf("round %d, machine %d", round, i)
				w := m.get("/hf/team/model/resolve/main/weights")
				checkBody(t, what, w, weights)
				if h := w.Header(); h.Get("X-Linked-Etag") != `"`+sum+`"` || h.Get("Etag") != `"`+sum+`"` || h.Get("X-Repo-Commit") != "c0ffee" || h.Get("X-Xet-Hash") != "" {
					t.Errorf("%s: headers %v", what, h)
				}
				checkBody(t, what, m.get("/hf/team/model/resolve/main/config.json"), []byte("{}"))
				checkBody(t, what, m.get("/hf/api/models/team/model/revision/main"), []byte(`{"sha":"c0ffee"}`))
			}
			hub.set(func() { hub.down = true })
		}
		if from := all[2].received(t); from["zone"] != len(weights) {
			t.Errorf("the second machine got it from %v", from)
		}
		if w := all[0].get("/hf/team/other/resolve/main/weights"); w.Code != http.StatusBadGateway {
			t.Errorf("never asked for: %d", w.Code)
		}
	})
}

// A shared file is offered to peers for as long as it exists.
func TestSharedFilesAreOffered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data, folder := newRegistry(), layer(1, 1000), t.TempDir()
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 3, origin, func(i int, cfg *mirror.Config) {
			if i == 1 {
				cfg.Shared = []string{filepath.Join(folder, "later")}
			}
		})
		name := filepath.Join(folder, "later", strings.TrimPrefix(blob, "sha256:"))
		if err := errors.Join(os.Mkdir(filepath.Dir(name), 0o700), os.WriteFile(name, data, 0o400)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		checkBody(t, "here", all[1].get("/v2/app/blobs/"+blob), data)
		checkBody(t, "elsewhere", all[0].get("/v2/app/blobs/"+blob), data)
		if from := all[0].received(t); from["elsewhere"] != len(data) || from["origin"] > 0 {
			t.Errorf("it came from %v", from)
		}
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		all[0].Close()
		checkBody(t, "gone", all[2].get("/v2/app/blobs/"+blob), data)
	})
}

// The server must be listed, and the URL must be that of the file.
func TestFileWithKnownDigest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data, other := newRegistry(), layer(1, 100_000), layer(2, 100_000)
		sum := strings.TrimPrefix(digestOf(data), "sha256:")
		origin.files["/tools/cc.tar"], origin.files["/other"] = data, other
		all := cluster(t, 3, origin, func(i int, cfg *mirror.Config) {
			if i < 2 {
				cfg.Origins = []string{"files.example"}
			}
		})
		get := func(m *machine, from string) *httptest.ResponseRecorder {
			return m.request("/sha256/"+sum+"?from="+from, "")
		}
		checkBody(t, "the first", get(all[0], "https://files.example/tools/cc.tar"), data)
		time.Sleep(time.Second)
		checkBody(t, "the second", get(all[1], "https://files.example/tools/cc.tar"), data)
		if from := all[1].received(t); from["elsewhere"] != len(data) {
			t.Errorf("it came from %v", from)
		}
		for from, want := range map[string]int{
			"https://files.example/other": 404, "https://files.example/none": 404, "https://elsewhere.example/tools/cc.tar": 403, "": 400, "http://files.example/other": 400,
		} {
			if w := get(all[1], from); w.Code != want {
				t.Errorf("from %q: %d, want %d: %s", from, w.Code, want, w.Body)
			}
		}
		if w := get(all[2], "https://files.example/tools/cc.tar"); w.Code != http.StatusForbidden {
			t.Errorf("no server is listed: %d", w.Code)
		}
		origin.set(func() { origin.down = true })
		checkBody(t, "without the origin", get(all[0], "https://files.example/tools/cc.tar"), data)
	})
}

// Errors reach the client intact, and are not cached.
func TestOriginErrorsAreRelayed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		_, blob := origin.image("app", "latest", layer(1, 1000))
		m := cluster(t, 1, origin, nil)[0]
		for _, status := range []int{429, 500, 503} {
			origin.set(func() { origin.status = status })
			for _, path := range []string{"/v2/app/manifests/latest", "/v2/app/blobs/" + blob} {
				if w := m.get(path); w.Code != status || w.Header().Get("Retry-After") != "7" || !strings.Contains(w.Body.String(), "not now") {
					t.Errorf("%s, %d: %d %v %s", path, status, w.Code, w.Header(), w.Body)
				}
			}
		}
		origin.set(func() { origin.status = 0 })
		checkBody(t, "well again", m.get("/v2/app/blobs/"+blob), layer(1, 1000))
	})
}

func TestMirrorWorksWithoutOverlay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 2<<20)
		manifest, blob := origin.image("app", "latest", data)
		m := cluster(t, 2, origin, nil)[1]
		if err := m.node.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		checkBody(t, "tag", m.get("/v2/app/manifests/latest"), origin.files["/v2/app/manifests/"+manifest])
		checkBody(t, "layer", m.get("/v2/app/blobs/"+blob), data)
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

func TestDownloadSurvivesStalledPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 8<<20)
		_, blob := origin.image("app", "latest", data)
		all := clusterOn(t, p2ptest.Config{Seed: 1, Rate: 2 << 20}, 3, origin, nil)
		checkBody(t, "the source", all[0].get("/v2/app/blobs/"+blob), data)
		time.Sleep(time.Second)
		origin.set(func() { origin.rate = 2 << 20 })
		time.AfterFunc(2*time.Second, func() { all[0].net.Crash(0) })
		began := time.Now()
		checkBody(t, "the client", all[1].get("/v2/app/blobs/"+blob), data)
		if from := all[1].received(t); time.Since(began) > 8*time.Second || from["elsewhere"] == 0 || from["origin"] == 0 || from["origin"] >= len(data) {
			t.Errorf("it took %v, from %v", time.Since(began), from)
		}
	})
}
