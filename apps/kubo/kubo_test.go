package kubo

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multibase"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/unixsocket"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// fake simulates Kubo's RPC API. .ci/interop/kubo tests against a real Kubo.
type fake struct {
	mu        sync.Mutex
	key       crypto.PrivKey
	addrs     []string
	roots     []string
	blocks    []string
	down      bool
	broken    bool          // listings fail midway
	lostBlock bool          // the listing of indirect pins fails
	exiting   bool          // the next refs/local ends midway without an error, and Kubo goes down
	pauseFor  time.Duration // the next refs/local freezes Kubo for this long
	frozen    time.Time     // requests hang until this time
	generated []byte        // further lines of refs/local
	secret    string
	listed    int
	signed    int
	forbidden string
}

func (f *fake) set(change func(*fake)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f)
}

func (f *fake) id() string {
	id, err := peer.IDFromPrivateKey(f.key)
	if err != nil {
		panic(err)
	}
	return id.String()
}

// RoundTrip serves the request in memory, because real network I/O would stop the clock of a
// synctest bubble.
func (f *fake) RoundTrip(r *http.Request) (*http.Response, error) {
	var frozen time.Time
	f.set(func(f *fake) {
		if r.URL.Path == "/api/v0/refs/local" && f.pauseFor > 0 {
			f.frozen, f.pauseFor = time.Now().Add(f.pauseFor), 0
		}
		frozen = f.frozen
	})
	if time.Now().Before(frozen) && !job.Sleep(r.Context(), time.Until(frozen)) { // bubble: the calling test's
		return nil, r.Context().Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.down {
		return nil, syscall.ECONNREFUSED
	}
	if r.Method != http.MethodPost || r.Header.Get("Authorization") != f.secret || (f.forbidden != "" && strings.HasPrefix(r.URL.Path, f.forbidden)) {
		return response(http.StatusForbidden, "forbidden"), nil
	}
	switch r.URL.Path {
	case "/api/v0/id":
		key, err := crypto.MarshalPublicKey(f.key.GetPublic())
		if err != nil {
			return nil, err
		}
		var addrs []string
		for _, a := range f.addrs {
			addrs = append(addrs, a+"/p2p/"+f.id())
		}
		text, err := json.Marshal(map[string]any{"ID": f.id(), "PublicKey": base64.StdEncoding.EncodeToString(key), "Addresses": addrs, "AgentVersion": "fake"})
		return response(http.StatusOK, string(text)), err
	case "/api/v0/key/sign":
		return f.sign(r)
	case "/api/v0/pin/ls":
		if r.URL.Query().Get("offline") != "true" { // Kubo would wait for a block that it has lost.
			<-r.Context().Done()
			return nil, r.Context().Err()
		}
		if f.lostBlock && r.URL.Query().Get("type") == "indirect" {
			return response(http.StatusInternalServerError, "block was not found locally"), nil
		}
		if r.URL.Query().Get("type") != "recursive" {
			return f.list(pinLine, nil), nil
		}
		return f.list(pinLine, f.roots), nil
	case "/api/v0/refs/local":
		f.listed++
		if f.exiting {
			f.exiting, f.down = false, true
			return f.list(refLine, f.blocks[:len(f.blocks)/2]), nil
		}
		r := f.list(refLine, f.blocks)
		r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(f.generated), r.Body))
		return r, nil
	}
	return response(http.StatusNotFound, "404 page not found"), nil
}

func (f *fake) sign(r *http.Request) (*http.Response, error) {
	f.signed++
	file, _, err := r.FormFile("file")
	if err != nil {
		return nil, err
	}
	payload, err := io.ReadAll(file)
	if err != nil {
		return nil, err
	}
	signature, err := f.key.Sign(append([]byte("libp2p-key signed message:"), payload...))
	if err != nil {
		return nil, err
	}
	text, err := multibase.Encode(multibase.Base64url, signature)
	return response(http.StatusOK, fmt.Sprintf(`{"Key":{"Name":"self","Id":"k51"},"Signature":%q}`, text)), err
}

// The lines of Kubo's listings.
const (
	refLine = `{"Ref":"%s","Err":""}` + "\n"
	pinLine = `{"Cid":"%s","Type":"recursive"}` + "\n"
)

func (f *fake) list(format string, all []string) *http.Response {
	var text strings.Builder
	for i, content := range all {
		if f.broken && i == len(all)/2 {
			break
		}
		fmt.Fprintf(&text, format, cidOf(content))
	}
	r := response(http.StatusOK, text.String())
	if f.broken {
		r.Trailer = http.Header{"X-Stream-Error": {"datastore closed"}}
	}
	return r
}

func response(status int, body string) *http.Response {
	return &http.Response{StatusCode: status, Status: http.StatusText(status), Body: io.NopCloser(strings.NewReader(body)), Header: http.Header{}}
}

func cidOf(content string) cid.Cid {
	hash, err := multihash.Sum([]byte(content), multihash.SHA2_256, -1)
	if err != nil {
		panic(err)
	}
	return cid.NewCidV1(cid.Raw, hash)
}

// fixture is an overlay in which one node follows a fake Kubo.
type fixture struct {
	follower *Follower
	t        *testing.T
	nodes    []*tapestry.Node
	network  *p2ptest.Net
	kubo     *fake
	log      *bytes.Buffer
}

func follow(t *testing.T, strategy string, change func(*fake)) *fixture {
	t.Helper()
	network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	b := &fixture{t: t, network: network, kubo: &fake{key: p2ptest.Key(3, 1), addrs: []string{"/ip4/203.0.113.5/tcp/4001"}}, log: new(bytes.Buffer)}
	change(b.kubo)
	b.nodes = nodetest.Overlay(t, network.Hosts(3, tapestry.HostOptions(tapestry.DefaultMaxLinks)), func(int) []tapestry.Option {
		return []tapestry.Option{tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore())), tapestry.WithDelegations()}
	})
	secret := b.kubo.secret
	f := &Follower{
		Node: b.nodes[2], Strategy: strategy, Log: slog.New(slog.NewTextHandler(b.log, nil)),
		API: &API{At: "http://127.0.0.1:5001", Authorization: func() string { return secret }, Client: &http.Client{Transport: b.kubo}},
	}
	b.follower = f
	running := make(chan struct{})
	go func() {
		defer close(running)
		f.Run(t.Context())
	}()
	t.Cleanup(func() { <-running }) // t.Context is canceled before cleanups run
	return b
}

// expect waits for after and then checks that every node finds content at exactly addrs. With no
// addrs, no node may find it.
func (b *fixture) expect(after time.Duration, content string, addrs []string) {
	b.t.Helper()
	time.Sleep(after) // bubble: the test runs in virtual time
	for i, n := range b.nodes {
		var got []string
		for p := range n.Routing().FindProvidersAsync(b.t.Context(), cidOf(content), 0) {
			for _, a := range p.Addrs {
				got = append(got, a.String())
			}
			if p.ID.String() != b.kubo.id() {
				b.t.Errorf("%s: node %d returns %s, not the Kubo node", content, i, p.ID)
			}
		}
		if !slices.Equal(got, addrs) {
			b.t.Errorf("%s: node %d finds it at %v, want %v", content, i, got, addrs)
		}
	}
	if b.t.Failed() {
		b.t.Fatal(b.log)
	}
}

// All nodes find Kubo's content at its current addresses while Kubo is running.
func TestFollowerTracksKubo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := follow(t, "all", func(f *fake) { f.down, f.roots, f.blocks = true, []string{"a"}, []string{"a", "b"} })
		here, there := b.kubo.addrs, []string{"/ip4/203.0.113.6/udp/4001/quic-v1"}
		b.expect(time.Minute, "a", nil) // Kubo is not running yet
		if s := b.follower.State(); s.Peer != "" || s.Trouble == "" {
			t.Errorf("before Kubo has started: %+v", s)
		}
		b.kubo.set(func(f *fake) { f.down = false })
		b.expect(30*time.Second, "a", here)
		b.expect(0, "b", here)
		if s := b.follower.State(); s != (State{Peer: b.kubo.id()}) {
			t.Errorf("while Kubo is up: %+v", s)
		}
		if p, err := b.nodes[0].Routing().FindPeer(t.Context(), peerOf(t, b.kubo)); err != nil || len(p.Addrs) != 1 {
			t.Errorf("Kubo itself: %v, error %v", p, err)
		}
		b.kubo.set(func(f *fake) { f.blocks = []string{"a", "c"} }) // b is garbage-collected
		b.expect(30*time.Second, "b", nil)
		b.expect(0, "c", here)
		b.kubo.set(func(f *fake) { f.addrs = there })
		b.expect(15*time.Second, "a", there)
		b.expect(time.Hour, "a", there) // the signature has been renewed
		b.kubo.set(func(f *fake) { f.broken = true })
		b.expect(5*time.Minute, "c", there) // an incomplete listing withdraws nothing
		b.kubo.set(func(f *fake) { f.broken, f.down = false, true })
		b.expect(10*time.Second, "a", nil)
		if s := b.follower.State(); s.Peer != b.kubo.id() || s.Trouble == "" {
			t.Errorf("while Kubo is down: %+v", s)
		}
		b.kubo.set(func(f *fake) { f.down, f.addrs = false, here })
		b.expect(10*time.Second, "a", here) // a short restart withdraws nothing
		b.kubo.set(func(f *fake) { f.down = true })
		time.Sleep(5 * time.Minute) // bubble: the test runs in virtual time
		if left := b.nodes[2].Status().Published; left != 0 {
			t.Errorf("%d objects are published for a Kubo that is gone", left)
		}
		b.kubo.set(func(f *fake) { f.down, f.key, f.addrs = false, p2ptest.Key(3, 2), there }) // Kubo restarts with a new identity
		b.expect(30*time.Second, "a", there)
	})
}

func peerOf(t *testing.T, f *fake) peer.ID {
	id, err := peer.Decode(f.id())
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// The strategy limits which content is published, and the secret is sent. Objects that the node
// publishes itself stay published when Kubo drops them.
func TestStrategiesAndSecrets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := follow(t, "roots", func(f *fake) { f.secret, f.roots, f.blocks = "Bearer x", []string{"a"}, []string{"a", "b"} })
		b.expect(30*time.Second, "a", b.kubo.addrs)
		b.expect(0, "b", nil)
		if err := b.nodes[2].Routing().Provide(t.Context(), cidOf("a"), true); err != nil {
			t.Fatal(err)
		}
		b.kubo.set(func(f *fake) { f.roots = nil })
		time.Sleep(time.Minute) // bubble: the test runs in virtual time
		var got []peer.ID
		for p := range b.nodes[0].Routing().FindProvidersAsync(t.Context(), cidOf("a"), 0) {
			got = append(got, p.ID)
		}
		if len(got) != 1 || tapestry.NodeIDFromPeer(got[0]) != b.nodes[2].ID() {
			t.Errorf("the node's own content is found at %v", got)
		}
		b.kubo.set(func(f *fake) { f.secret = "Bearer y" })
		time.Sleep(time.Minute) // bubble: the test runs in virtual time
		synctest.Wait()         // let the follower finish writing its log
		if !strings.Contains(b.log.String(), "ipfs_auth_file") {
			t.Errorf("a wrong secret is not explained: %s", b.log)
		}
	})
}

func TestEndpoints(t *testing.T) {
	for at, want := range map[string]string{
		"http://127.0.0.1:5001":    "http://127.0.0.1:5001",
		"https://u:p@kubo.test/x":  "https://u:p@kubo.test/x",
		"/ip4/127.0.0.1/tcp/5001":  "http://127.0.0.1:5001",
		"/dns4/kubo/tcp/5001":      "http://kubo:5001",
		"/ip6/::1/tcp/5001":        "http://[::1]:5001",
		"127.0.0.1:5001":           "http://127.0.0.1:5001",
		"ftp://127.0.0.1":          "",
		"/ip4/127.0.0.1/udp/5001":  "",
		"5001":                     "",
		"/no/such/repository/here": "",

		"/dns4/kubo/tcp/80/http":             "http://kubo:80",
		"/dns4/kubo/tcp/443/https":           "https://kubo:443",
		"/ip6/::1/tcp/443/tls/http":          "https://[::1]:443",
		"/ip4/127.0.0.1/tcp/443/tls":         "https://127.0.0.1:443",
		"/dns4/kubo/tcp/443/wss":             "",
		"/dns4/kubo/tcp/443/tls/sni/x/http":  "",
		"/unix/run/api.sock":                 "unix:///run/api.sock",
		"/ip6zone/eth0/ip6/fe80::1/tcp/5001": "http://[fe80::1%25eth0]:5001",
		"/dnsaddr/kubo":                      "",
		"/dns4/kubo/https":                   "",
	} {
		if strings.HasPrefix(at, "/unix/") && runtime.GOOS == "windows" { // The path would lack a drive.
			continue
		}
		u, err := endpoint(at)
		if got := fmt.Sprint(u); (err == nil) != (want != "") || (err == nil && got != want) {
			t.Errorf("%s: %s, error %v", at, got, err)
		}
	}
	if err := Check(filepath.Join(t.TempDir(), "missing")); err != nil {
		t.Errorf("a Kubo that does not run yet: %v", err)
	}
}

func TestAPIOnUnixSocket(t *testing.T) {
	ostest.SkipOnWindows(t, "paths that a multiaddr can hold")
	repo := t.TempDir()
	socket := filepath.Join(repo, "s")
	l, err := unixsocket.Listen(socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%q", r.URL.Path+" "+r.Header.Get("Authorization"))
	}))
	if err := os.WriteFile(filepath.Join(repo, "api"), []byte("/unix"+socket), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, at := range []string{repo, "/unix" + socket} {
		api := API{At: at, Client: new(http.Client), Authorization: func() string { return "Bearer x" }}
		var got string
		if err := api.call(t.Context(), "id", nil, &got); err != nil || got != "/api/v0/id Bearer x" {
			t.Errorf("%s: got %q, %v", at, got, err)
		}
	}
}

func TestSecretTravelsOnlyOverTLS(t *testing.T) {
	plain := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("request without TLS, with the secret %q", r.Header.Get("Authorization"))
	}))
	defer plain.Close()
	secure := httptest.NewTLSServer(http.RedirectHandler(plain.URL, http.StatusTemporaryRedirect))
	defer secure.Close()
	api := &API{
		At:            strings.Replace(secure.URL, "https://127.0.0.1:", "/ip4/127.0.0.1/tcp/", 1) + "/https",
		Authorization: func() string { return "Bearer secret" },
		Client:        secure.Client(),
	}
	if _, err := api.identity(t.Context()); err == nil || !strings.Contains(err.Error(), "redirect") {
		t.Errorf("got %v, want a refused redirect", err)
	}
}

// Secrets use the same syntax as Kubo's own configuration.
func TestAuthorization(t *testing.T) {
	for secret, want := range map[string]string{
		"token\n": "Bearer token", "bearer:token": "Bearer token", "basic:user:pass": "Basic dXNlcjpwYXNz", "basic:dXNlcjpwYXNz": "Basic dXNlcjpwYXNz",
		"": "", "bearer:": "", "digest:x": "",
	} {
		if got, err := Authorization(secret); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, error %v", secret, got, err)
		}
	}
}
