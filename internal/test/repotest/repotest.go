// Package repotest is a well-behaved registry and model hub for tests.
package repotest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// The Authorization headers that repositories with "private" in their name require.
const (
	Alice = "Basic YWxpY2U6c2VjcmV0" // alice:secret
	Token = "Bearer hf_secret"
)

// commit is the commit of every model.
const commit = "c0ffee0000000000000000000000000000000000"

// largeFile is the size from which the hub lists a file's SHA-256, in bytes.
const largeFile = 1000

// A Server serves the same content under all host names. The zero value is empty.
type Server struct {
	mu        sync.Mutex
	responses map[string]response // by path, and "?" and cursor for later pages
	sent      int
}

type response struct {
	header http.Header
	body   []byte
}

func (s *Server) put(path string, body []byte, header http.Header) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.responses == nil {
		s.responses = map[string]response{}
	}
	s.responses[path] = response{header, body}
}

func encode(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return text
}

func (s *Server) add(repo, kind, mediaType string, body []byte, tags ...string) ocispec.Descriptor {
	d := digest.FromBytes(body)
	for _, ref := range append(tags, d.String()) {
		s.put("/v2/"+repo+"/"+kind+"/"+ref, body, http.Header{"Content-Type": {mediaType}, "Docker-Content-Digest": {d.String()}})
	}
	return ocispec.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(body))}
}

// Layer adds a layer to a repository.
func (s *Server) Layer(repo string, data []byte) ocispec.Descriptor {
	return s.add(repo, "blobs", ocispec.MediaTypeImageLayer, data)
}

// Image adds a manifest with a config and the given layers.
func (s *Server) Image(repo, tag string, layers ...ocispec.Descriptor) ocispec.Descriptor {
	config := s.add(repo, "blobs", ocispec.MediaTypeImageConfig, encode(map[string]string{"author": repo + ":" + tag}))
	return s.add(repo, "manifests", ocispec.MediaTypeImageManifest, encode(ocispec.Manifest{
		SchemaVersion: 2, MediaType: ocispec.MediaTypeImageManifest, Config: config, Layers: layers,
	}), tag)
}

// Index adds an index of the given manifests.
func (s *Server) Index(repo, tag string, manifests ...ocispec.Descriptor) ocispec.Descriptor {
	return s.add(repo, "manifests", ocispec.MediaTypeImageIndex, encode(ocispec.Index{
		SchemaVersion: 2, MediaType: ocispec.MediaTypeImageIndex, Manifests: manifests,
	}), tag)
}

// Model adds a model with the revision main. Its listing has one file per page.
func (s *Server) Model(repo string, files map[string][]byte) {
	api := "/api/models/" + repo
	s.put(api+"/revision/main", encode(map[string]string{"sha": commit}), http.Header{"Content-Type": {"application/json"}})
	for i, name := range slices.Sorted(maps.Keys(files)) {
		type lfs struct {
			OID string `json:"oid"`
		}
		entry := struct {
			Type string `json:"type"`
			Path string `json:"path"`
			Size int    `json:"size"`
			LFS  lfs    `json:"lfs,omitzero"`
		}{Type: "file", Path: name, Size: len(files[name])}
		sum := fmt.Sprintf("%x", sha256.Sum256(files[name]))
		header := http.Header{"X-Repo-Commit": {commit}, "Etag": {`"` + sum[:40] + `"`}}
		if entry.Size >= largeFile {
			entry.LFS.OID = sum
			header.Set("X-Linked-Etag", `"`+sum+`"`)
			header.Set("X-Linked-Size", fmt.Sprint(entry.Size))
		}
		s.put("/"+repo+"/resolve/"+commit+"/"+name, files[name], header)
		page, pageHeader := api+"/tree/"+commit, http.Header{"Content-Type": {"application/json"}}
		if i+1 < len(files) {
			pageHeader.Set("Link", fmt.Sprintf(`<%s?recursive=true&cursor=%d>; rel="next"`, page, i+1))
		}
		if i > 0 {
			page += fmt.Sprint("?", i)
		}
		s.put(page, slices.Concat([]byte("["), encode(entry), []byte("]")), pageHeader)
	}
}

// Sent returns the total size of the bodies of all successful responses.
func (s *Server) Sent() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sent
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := strings.TrimSuffix(r.URL.Path+"?"+r.URL.Query().Get("cursor"), "?")
	s.mu.Lock()
	found, ok := s.responses[key]
	s.mu.Unlock()
	switch given := r.Header.Get("Authorization"); {
	case strings.Contains(key, "private") && given != Alice && given != Token:
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		http.Error(w, `{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}`, http.StatusUnauthorized)
	case !ok && key != "/v2/":
		http.Error(w, `{"errors":[{"code":"NAME_UNKNOWN","message":"no such name"}]}`, http.StatusNotFound)
	default:
		maps.Copy(w.Header(), found.header.Clone())
		http.ServeContent(counter{w, s}, r, "", time.Time{}, bytes.NewReader(found.body))
	}
}

type counter struct {
	http.ResponseWriter
	server *Server
}

func (c counter) Write(p []byte) (int, error) {
	c.server.mu.Lock()
	c.server.sent += len(p)
	c.server.mu.Unlock()
	return c.ResponseWriter.Write(p)
}

// RoundTrip implements http.RoundTripper without a network.
func (s *Server) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}
