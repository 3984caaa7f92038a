package mirror_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/repotest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

const preheatApp = "mirror/preheat"

// fleet is an overlay whose mirrors share one origin. Even nodes are in zone eu/a, odd ones in
// eu/ab.
type fleet struct {
	t       *testing.T
	origin  *repotest.Server
	net     *p2ptest.Net
	seeds   []peer.AddrInfo
	nodes   []*tapestry.Node
	configs []mirror.Config
	mirrors []*mirror.Mirror
}

// inFleet runs test in a bubble with count mirrors of a private overlay. change may be nil.
func inFleet(t *testing.T, count int, change func(int, *mirror.Config), test func(*testing.T, *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, origin: new(repotest.Server)}
		f.net = p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return time.Millisecond }})
		for i := range count {
			zone := []string{"eu/a", "eu/ab"}[i%2]
			node, h := f.addNode(zone)
			cfg := mirror.Config{Node: node, Host: h, Folder: t.TempDir(), Zone: zone, Transport: f.origin, Private: true}
			if change != nil {
				change(i, &cfg)
			}
			f.configs, f.mirrors = append(f.configs, cfg), append(f.mirrors, nil)
			f.start(i)
		}
		f.wait(20 * time.Second)
		test(t, f)
	})
}

func (f *fleet) addNode(zone string) (*tapestry.Node, host.Host) {
	h := f.net.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
	node := nodetest.New(f.t, h, tapestry.WithZone(zone), tapestry.WithTrustedMembers())
	f.check(node.Join(f.t.Context(), f.seeds...))
	if f.seeds == nil {
		f.seeds = append(f.seeds, *host.InfoFromHost(h))
	}
	f.nodes = append(f.nodes, node)
	return node, h
}

func (f *fleet) start(i int) {
	m, err := mirror.New(f.configs[i])
	f.check(err)
	f.t.Cleanup(func() { m.Close() })
	f.mirrors[i] = m
}

func (f *fleet) wait(d time.Duration) {
	time.Sleep(d) // bubble: that of inFleet
}

func (f *fleet) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// image adds an image with one layer of the given size, whose content depends on seed.
func (f *fleet) image(repo, tag string, seed byte, size int) ocispec.Descriptor {
	l := f.origin.Layer(repo, layer(seed, size))
	f.origin.Image(repo, tag, l)
	return l
}

// preheat runs q from the first mirror. Each node's "STATE: REASON" must contain its entry in want,
// and a node whose entry is empty must not be in the report.
func (f *fleet) preheat(q mirror.PreheatRequest, authorization string, want ...string) mirror.PreheatReport {
	f.t.Helper()
	report, err := f.mirrors[0].Preheat(f.t.Context(), q, authorization, nil)
	f.check(err)
	got := map[tapestry.ID]string{}
	for _, r := range report.Nodes {
		got[r.Node] = fmt.Sprintf("%s: %s", r.State, r.Reason)
	}
	for i, node := range f.nodes {
		if text := got[node.ID()]; !strings.Contains(text, want[i]) || (want[i] == "" && text != "") {
			f.t.Errorf("%+v: node %d: got %q, want %q", q, i, text, want[i])
		}
	}
	return report
}

// holders returns the indexes of the mirrors that have a file.
func (f *fleet) holders(d ocispec.Descriptor) (indexes []int) {
	for i, m := range f.mirrors {
		if _, err := m.List(f.t.Context(), d.Digest.String()); err == nil {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (f *fleet) wantHolders(d ocispec.Descriptor, want ...int) {
	f.t.Helper()
	if got := f.holders(d); !slices.Equal(got, want) {
		f.t.Errorf("%s is on nodes %v, want %v", d.Digest, got, want)
	}
}

func everywhere(name string) mirror.PreheatRequest {
	return mirror.PreheatRequest{Name: name, Everywhere: true}
}

func TestPreheatEverywhere(t *testing.T) {
	t.Parallel()
	inFleet(t, 8, nil, func(t *testing.T, f *fleet) {
		const size = 2 << 20
		var layers, manifests []ocispec.Descriptor
		for i, arch := range []string{"other", runtime.GOARCH} {
			layers = append(layers, f.origin.Layer("app", layer(byte(i), size)))
			manifests = append(manifests, f.origin.Image("app", arch, layers[i], f.origin.Layer("app", nil)))
			manifests[i].Platform = &ocispec.Platform{OS: strings.Replace(runtime.GOOS, "darwin", "linux", 1), Architecture: arch}
		}
		f.origin.Index("app", "1", manifests...)
		for range 2 { // the second time, everything is cached
			for _, r := range f.preheat(everywhere("reg.test/app:1"), "", slices.Repeat([]string{"done"}, 8)...).Nodes {
				if r.Bytes != r.TotalBytes || r.Bytes < size {
					t.Errorf("got %+v", r)
				}
			}
		}
		f.wantHolders(layers[0])
		f.wantHolders(layers[1], 0, 1, 2, 3, 4, 5, 6, 7)
		if sent := f.origin.Sent(); sent > size+4000 { // each manifest once, too
			t.Errorf("the origin sent %d bytes for a layer of %d", sent, size)
		}
		if served := f.mirrors[1].Status().ServedBytes; served >= size {
			t.Errorf("preheating counts as %d bytes served", served)
		}
		q := mirror.PreheatRequest{Name: "reg.test/app:1", Zone: "eu/a", Platform: manifests[0].Platform.OS + "/other"}
		f.preheat(q, "", slices.Repeat([]string{"done", ""}, 4)...)
		f.wantHolders(layers[0], 0, 2, 4, 6)
	})
}

func TestPreheatSelectsNodes(t *testing.T) {
	t.Parallel()
	inFleet(t, 2, nil, func(t *testing.T, f *fleet) {
		one, two := f.image("app", "1", 1, 1000), f.image("app", "2", 2, 1000)
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app:1"}, "", "done", "")
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app:2", Zone: "eu/ab"}, "", "", "done")
		f.preheat(mirror.PreheatRequest{Name: "reg.test/app:2", Zone: "us"}, "", "", "")
		f.wantHolders(one, 0)
		f.wantHolders(two, 1)
	})
}

func TestPreheatModel(t *testing.T) {
	t.Parallel()
	inFleet(t, 2, nil, func(t *testing.T, f *fleet) {
		files := map[string][]byte{
			"config.json": []byte("{}"), "empty.py": nil, "sub dir/ü#%.safetensors": layer(1, 2<<20), "model.gguf": layer(2, 5000),
		}
		f.origin.Model("org/private", files)
		f.origin.Model("org/model", files)
		q := everywhere("hf://org/model")
		q.Include, q.Pin = []string{"*.safetensors", "*.json"}, true
		if r := f.preheat(q, "", "done", "done").Nodes[0]; r.TotalBytes != 2<<20+2 {
			t.Errorf("got %+v", r)
		}
		f.wantHolders(f.origin.Layer("x", files["model.gguf"]))
		entries, err := f.mirrors[1].List(t.Context(), "hf://org/model@main")
		if err != nil || !slices.ContainsFunc(entries, func(e mirror.Entry) bool { return e.Pinned && e.Size == 2<<20 }) {
			t.Errorf("got %+v, %v", entries, err)
		}
		f.preheat(everywhere("hf://org/private"), repotest.Token, "done", "401")
		q.Include = []string{"*.onnx"}
		f.preheat(q, "", "no file matches", "no file matches")
	})
}

func TestPreheatKeepsCredentialsLocal(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "config.json")
	if err := os.WriteFile(file, []byte(`{"auths":{"reg.test":{"username":"alice","password":"secret"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	inFleet(t, 3, func(i int, cfg *mirror.Config) {
		if i == 2 {
			cfg.CredentialsFile = file
		}
	}, func(t *testing.T, f *fleet) {
		spy, _ := f.addNode("eu/a")
		spy.Handle(preheatApp, tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
			if strings.Contains(string(m.Payload), strings.TrimPrefix(repotest.Alice, "Basic ")) {
				t.Errorf("another node got %s", m.Payload)
			}
			return json.Marshal(mirror.PreheatResult{Node: spy.ID(), State: mirror.PreheatNoMirror})
		}))
		f.wait(5 * time.Second)
		secret := f.image("private/app", "1", 1, 1000)
		f.preheat(everywhere("reg.test/private/app:1"), repotest.Alice, "done", "--mirror-credentials", "done", "no_mirror")
		f.wantHolders(secret, 0, 2)
		f.preheat(mirror.PreheatRequest{Name: "reg.test/private/app:1"}, "", "your credentials", "", "", "")
	})
}

func TestPreheatReportsEveryKindOfNode(t *testing.T) {
	t.Parallel()
	inFleet(t, 2, func(i int, cfg *mirror.Config) { cfg.MaxBytes = []int64{0, 1000}[i] }, func(t *testing.T, f *fleet) {
		add := func(app tapestry.AppID, h tapestry.Handler) *tapestry.Node {
			node, _ := f.addNode("eu/a")
			node.Handle(app, h)
			return node
		}
		mirror.DeclinePreheat(add(mirror.App, new(mirror.Claims)))
		add(mirror.App, new(mirror.Claims)) // as a released daemon does
		f.addNode("eu/a")
		add(preheatApp, tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		add(preheatApp, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("junk"), nil }))
		add(preheatApp, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			return json.Marshal(mirror.PreheatResult{State: mirror.PreheatPulling, Bytes: -1})
		}))
		f.wait(20 * time.Second)
		f.image("app", "1", 1, 5000)
		f.preheat(everywhere("reg.test/app:1"), "",
			"done", "the cache has room for 1000", "no_mirror", "unsupported", "no_mirror", "unresponsive", "malformed reply", "without progress")
	})
}

func TestPreheatInOpenOverlay(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "config.json")
	if err := os.WriteFile(file, []byte(`{}`), 0o600); err != nil {
		t.Fatal(err)
	}
	inFleet(t, 5, func(i int, cfg *mirror.Config) {
		cfg.Private, cfg.MaxBytes = false, 4<<20
		cfg.Origins = [][]string{nil, nil, {"*.test", "127.0.0.1:5000"}, {"*"}, nil}[i]
		if i == 4 {
			cfg.CredentialsFile = file
		}
	}, func(t *testing.T, f *fleet) {
		const unlisted, credentials = "refused: in an open overlay, a node pulls from", "refused: in an open overlay, a node with credentials"
		f.image("org/app", "1", 1, 1000)
		f.preheat(everywhere("org/app:1"), "", "done", "done", unlisted, "done", credentials)
		f.preheat(everywhere("reg.test/org/app:1"), "", "done", unlisted, "done", unlisted, credentials)
		f.preheat(everywhere("127.0.0.1:5000/org/app:1"), "", "done", unlisted, "done", unlisted, credentials)
		f.preheat(everywhere("10.0.0.1/org/app:1"), "", "done", unlisted, unlisted, unlisted, credentials)
		q := everywhere("org/app:1")
		q.Pin = true
		f.preheat(q, "", "done", "can pin", "can pin", "can pin", "can pin")
	})
}

func TestPreheatBudgetsOfOpenOverlay(t *testing.T) {
	t.Parallel()
	inFleet(t, 2, func(_ int, cfg *mirror.Config) { cfg.Private, cfg.MaxBytes = false, 4<<20 }, func(t *testing.T, f *fleet) {
		remote := func(tag, want string) {
			t.Helper()
			f.preheat(mirror.PreheatRequest{Name: "org/app:" + tag, Zone: "eu/ab"}, "", "", want)
		}
		understated := f.origin.Layer("org/app", layer(1, 3<<20))
		understated.Size = 1
		f.origin.Image("org/app", "understated", understated)
		remote("understated", "does not confirm the listed size")
		f.wantHolders(understated)

		f.image("org/app", "1", 2, 1<<20)
		f.image("org/app", "2", 3, 1<<20)
		remote("1", "done")
		remote("2", "half of its cache's size per hour")
		f.wait(time.Hour)
		remote("2", "done")
		for range 29 {
			remote("2", "done")
		}
		remote("2", "30 preheats per hour")
	})
}

// hangingOrigin is a transport that never responds.
type hangingOrigin struct{}

func (hangingOrigin) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestPreheatLimitsAndExpiresJobs(t *testing.T) {
	t.Parallel()
	inFleet(t, 2, func(_ int, cfg *mirror.Config) { cfg.Transport = hangingOrigin{} }, func(t *testing.T, f *fleet) {
		states := map[mirror.PreheatState]int{}
		poll := func(job int) mirror.PreheatState {
			d, err := f.nodes[0].RouteToNode(t.Context(), f.nodes[1].ID(), preheatApp, fmt.Appendf(nil, `{"job":"%d","name":"r%[1]d.test/app"}`, job), tapestry.Exactly)
			var r mirror.PreheatResult
			f.check(errors.Join(err, json.Unmarshal(d.Reply, &r)))
			return r.State
		}
		for job := range 6 {
			states[poll(job)]++
		}
		if want := (map[mirror.PreheatState]int{mirror.PreheatPulling: 4, mirror.PreheatWaiting: 2}); !maps.Equal(states, want) {
			t.Errorf("got %v, want %v", states, want)
		}
		f.wait(61 * time.Second)
		if state := poll(5); state != mirror.PreheatPulling {
			t.Errorf("after the leases have expired: %s", state)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		report, err := f.mirrors[0].Preheat(ctx, everywhere("reg.test/app"), "", nil)
		if err != nil || len(report.Nodes) != 2 || report.Nodes[0].State.Final() || report.Nodes[1].State.Final() {
			t.Errorf("at the deadline: %+v, %v", report, err)
		}
	})
}
