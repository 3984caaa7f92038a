package daemon

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/multiformats/go-multibase"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// A faultyServer has a fault until repaired is set.
type faultyServer struct {
	*httptest.Server
	repaired atomic.Bool
}

// serveFaulty starts a server that passes requests to next, except for those that fault handles.
func serveFaulty(t *testing.T, fault func(http.ResponseWriter, *http.Request) bool, next http.HandlerFunc) *faultyServer {
	s := new(faultyServer)
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.repaired.Load() || !fault(w, r) {
			next(w, r)
		}
	}))
	t.Cleanup(s.Close)
	return s
}

// dropRequest is the fault of a server that does not run.
func dropRequest(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) }

// serveEmptyKubo responds like a Kubo without content.
func serveEmptyKubo(w http.ResponseWriter, r *http.Request) {
	key := p2ptest.Key(1, 1)
	var reply map[string]any
	switch r.URL.Path {
	case "/api/v0/id":
		reply = map[string]any{"ID": testPeer(1), "PublicKey": must(crypto.MarshalPublicKey(key.GetPublic())), "Addresses": []string{"/ip4/127.0.0.1/tcp/1"}}
	case "/api/v0/key/sign":
		file, _, err := r.FormFile("file")
		payload := must(io.ReadAll(must(file, err)))
		signature := must(key.Sign(append([]byte("libp2p-key signed message:"), payload...)))
		reply = map[string]any{"Signature": must(multibase.Encode(multibase.Base64url, signature))}
	default:
		return
	}
	_ = json.NewEncoder(w).Encode(reply) // The daemon may have stopped.
}

// storedObject is the only object that serveStore has.
var storedObject = strings.Repeat("ab", 32)

func serveStore(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/"+storedObject {
		http.NotFound(w, r)
	}
}

const storeToken = "0123456789abcdef0123456789abcdef"

// request returns the status of a request with the HTTP token. It follows no redirect.
func (h *advisedHost) request(method, url, body string) int {
	r := must(http.NewRequestWithContext(h.Context(), method, url, strings.NewReader(body)))
	r.Header.Set("Authorization", "Bearer "+storeToken)
	r.Close = true
	reply := must(new(http.Transport).RoundTrip(r))
	defer reply.Body.Close()
	return reply.StatusCode
}

func (h *advisedHost) httpSettings() string {
	return "http: 127.0.0.1:0\nhttp_token_file: " + h.file("token", storeToken)
}

// runWithStore starts the daemon, and announces storedObject for the store at url.
func (h *advisedHost) runWithStore(url string) *advisedHost {
	h.run(h.httpSettings(), fmt.Sprintf("stores: {blobs: {url: '%s/{hash}'}}", url))
	if status := h.request("PUT", h.d.HTTP()+"/tapestry/v1/stores/blobs/objects", storedObject+"\n"); status >= 300 {
		h.Fatalf("announcing an object: status %d", status)
	}
	return h
}

// serveWithOwnCA starts an empty HTTPS server, and saves its certificate at h.
func serveWithOwnCA(h *advisedHost) (host, caFile string) {
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	h.Cleanup(s.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	return s.Listener.Addr().String(), h.file("ca", string(ca))
}

// serveNothing starts an empty HTTP server.
func serveNothing(h *advisedHost) (host string) {
	s := httptest.NewServer(http.NotFoundHandler())
	h.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// followOriginAdvice requests a path from a mirror that cannot reach its origin, or the origin's
// upstream if one is given. It copies the advice into the config file, and then expects a 404.
func (h *advisedHost) followOriginAdvice(origin, upstream, path, caFile string) {
	settings, registries := "mirror: 127.0.0.1:0\nmirror_origin: "+origin, ""
	if upstream != "" {
		registries = fmt.Sprintf("mirror_registries: {%q: {upstream: 'https://%s'}}", origin, upstream)
	}
	h.run(settings, registries)
	h.request("GET", h.d.Mirror()+path, "")
	_, advice, _ := strings.Cut(h.await("mirror_origin_unreachable", true).Fix, "in config.yaml: ")
	h.run(settings, strings.Replace(advice, "FILE", "'"+caFile+"'", 1))
	if status := h.request("GET", h.d.Mirror()+path, ""); status != http.StatusNotFound {
		h.Errorf("with %s: status %d", advice, status)
	}
	h.ended("mirror_origin_unreachable")
}

func TestAdviceAboutServers(t *testing.T) {
	runAdviceCases(t, map[string]adviceCase{
		"stopped IPFS node": func(a, _ *advisedHost) {
			kubo := serveFaulty(a.T, dropRequest, serveEmptyKubo)
			a.run("ipfs: "+kubo.URL).expect("ipfs_down", "ipfs daemon")
			kubo.repaired.Store(true)
			a.ended("ipfs_down")
		},
		"wrong secret for IPFS": func(a, _ *advisedHost) {
			kubo := serveFaulty(a.T, func(w http.ResponseWriter, r *http.Request) bool {
				refused := r.Header.Get("Authorization") != "Bearer right"
				if refused {
					w.WriteHeader(http.StatusForbidden)
				}
				return refused
			}, serveEmptyKubo)
			a.run("ipfs: "+kubo.URL, "ipfs_auth_file: "+a.file("auth", "wrong")).expect("ipfs_down", "ipfs_auth_file")
			a.file("auth", "right")
			a.reload()
			a.ended("ipfs_down")
		},
		"broken IPFS repository": func(a, _ *advisedHost) {
			kubo := serveFaulty(a.T, func(w http.ResponseWriter, r *http.Request) bool {
				fails := r.URL.Path == "/api/v0/refs/local"
				if fails {
					w.WriteHeader(http.StatusInternalServerError)
				}
				return fails
			}, serveEmptyKubo)
			a.run("ipfs: "+kubo.URL).expect("ipfs_unpublished", "check the IPFS node")
			kubo.repaired.Store(true)
			a.ended("ipfs_unpublished")
		},
		"stopped store": func(a, _ *advisedHost) {
			store := serveFaulty(a.T, dropRequest, serveStore)
			a.runWithStore(store.URL).expect("store_down", "start the store")
			store.repaired.Store(true)
			a.ended("store_down")
		},
		"store behind a login": func(a, _ *advisedHost) {
			store := serveFaulty(a.T, func(w http.ResponseWriter, r *http.Request) bool {
				http.Redirect(w, r, "/login", http.StatusFound)
				return true
			}, serveStore)
			a.runWithStore(store.URL).expect("store_unverified", "its permissions")
			store.repaired.Store(true)
			a.ended("store_unverified", "store_down")
		},
		"token in a download": func(a, b *advisedHost) {
			store := httptest.NewServer(http.HandlerFunc(serveStore))
			defer store.Close()
			b.run(a.runWithStore(store.URL).seed(), b.httpSettings())
			for try := 0; try < 600 && b.request("GET", b.d.HTTP()+"/tapestry/v1/nearest/"+storedObject, "") != http.StatusFound; try++ {
				job.Sleep(b.Context(), 100*time.Millisecond) // realtime: polls a real daemon
			}
			b.expect("token_exposed", "put a new one into --http-token-file, and reload")
			b.file("token", storeToken+"new")
			b.reload()
			b.ended("token_exposed")
		},
		"package server with its own CA": func(a, _ *advisedHost) {
			host, ca := serveWithOwnCA(a)
			a.followOriginAdvice(host, "", "/https/"+host+"/file", ca)
		},
		"upstream with its own CA": func(a, _ *advisedHost) {
			registry := serveNothing(a)
			upstream, ca := serveWithOwnCA(a)
			a.followOriginAdvice(registry, upstream, "/v2/app/manifests/latest?ns="+registry, ca)
		},
		"upstream without TLS": func(a, _ *advisedHost) {
			registry := serveNothing(a)
			a.followOriginAdvice(registry, serveNothing(a), "/v2/app/manifests/latest?ns="+registry, "")
		},
	})
}
