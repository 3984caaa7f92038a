package daemon_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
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
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/daemon"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// These values are those of testdata/releases/make.sh.
const (
	fixtureRoot   = "/srv/fixture"
	fixtureOrigin = "127.0.0.1:8000"
	fixtureTTL    = 12 * time.Hour
	batchSize     = 1014
	storeSize     = 20
	nonUTF8File   = "files/caf\xe9.txt"
)

// TestReleasedStateOpens opens a state directory of each release, and finds all that it holds.
func TestReleasedStateOpens(t *testing.T) {
	archives, err := filepath.Glob("testdata/releases/*.tar.gz")
	if err != nil || len(archives) < 11 {
		t.Errorf("fixtures: %v, %v", archives, err)
	}
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), func(t *testing.T) {
			t.Parallel()
			t.Run("program", func(t *testing.T) { synctest.Test(t, extract(t, archive).checkProgram) })
			t.Run("daemon", func(t *testing.T) {
				ostest.SkipOnWindows(t, "the stored paths are those of Unix")
				extract(t, archive).checkDaemon(t)
			})
		})
	}
}

// A fixture is an extracted archive. The exported fields are those of its facts.json.
type fixture struct {
	Made           time.Time
	Network        string
	Node, Neighbor tapestry.ID
	Folder         string // the GUID of the shared folder

	version      [3]int
	root, state  string
	lacksNonUTF8 bool // the file system refuses the name nonUTF8File
}

// since reports whether the fixture is of release 0.minor.0 or later.
func (f *fixture) since(minor int) bool { return f.version[0] > 0 || f.version[1] >= minor }

// must returns a function that returns v, or ends the test if there is an error.
func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		noError(t, err)
		return v
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func extract(t *testing.T, archive string) *fixture {
	f := &fixture{root: must(filepath.EvalSymlinks(t.TempDir()))(t)}
	f.state = filepath.Join(f.root, "state")
	must(fmt.Sscanf(filepath.Base(archive), "%d.%d.%d", &f.version[0], &f.version[1], &f.version[2]))(t)
	entries := tar.NewReader(must(gzip.NewReader(bytes.NewReader(must(os.ReadFile(archive))(t))))(t))
	for {
		h, err := entries.Next()
		if err == io.EOF {
			break
		}
		noError(t, err)
		path, mode := filepath.Join(f.root, h.Name), h.FileInfo().Mode().Perm()
		if h.Typeflag == tar.TypeDir {
			noError(t, os.Mkdir(path, mode))
			continue
		}
		err = os.WriteFile(path, must(io.ReadAll(entries))(t), mode)
		if err != nil && h.Name == nonUTF8File && runtime.GOOS != "linux" {
			f.lacksNonUTF8 = true
			continue
		}
		noError(t, errors.Join(err, os.Chtimes(path, h.ModTime, h.ModTime)))
	}
	noError(t, json.Unmarshal(must(os.ReadFile(filepath.Join(f.root, "facts.json")))(t), f))
	return f
}

// numbered returns the identifiers that begin with prefix, and end with the numbers 1 to count.
func numbered(t *testing.T, prefix string, count int) (all []tapestry.GUID) {
	for i := 1; i <= count; i++ {
		all = append(all, must(tapestry.ParseGUID(fmt.Sprintf("%s%039d", prefix, i)))(t))
	}
	return all
}

// checkProgram opens the unchanged datastore through the Go API. It runs in a bubble at the date of
// the fixture, and therefore checks all that expires.
func (f *fixture) checkProgram(t *testing.T) {
	time.Sleep(time.Until(f.Made) + time.Minute) // bubble: virtual time
	network := p2ptest.NewNet(t, p2ptest.Config{})
	f.withNode(t, network, func(n *tapestry.Node) {
		f.checkNeighbor(t, n)
		checkIdentifiers(t, n)
		f.checkValues(t, n)
	})
	time.Sleep(time.Until(f.Made) + fixtureTTL + time.Minute) // bubble: virtual time
	f.withNode(t, network, func(n *tapestry.Node) {
		checkIdentifiers(t, n)
		if found := providers(t, n, "guest"); len(found) > 0 {
			t.Errorf("the guest has not expired: %v", found)
		}
		if found := providers(t, n, "provided"); f.since(5) && len(found) > 0 {
			t.Errorf("the provided content has not expired: %v", found)
		}
	})
}

// larger merges two values into the larger one.
type larger struct{}

func (larger) Merge(a, b []byte) ([]byte, error) { return []byte(max(string(a), string(b))), nil }

// withNode calls check with the fixture's node, which has given up on its neighbor.
func (f *fixture) withNode(t *testing.T, network *p2ptest.Net, check func(*tapestry.Node)) {
	store := must(state.OpenStore(f.state, func(error) {}))(t)
	defer store.Close()
	h := network.Host(func(cfg *libp2p.Config) (err error) {
		cfg.PeerKey, err = state.ReadKey(f.state)
		return err
	})
	defer h.Close()
	n := must(tapestry.New(h, tapestry.WithNetwork(f.Network), tapestry.WithDatastore(store),
		tapestry.WithGuests(100), tapestry.WithProvideTTL(10*fixtureTTL)))(t)
	defer n.Close()
	n.HandleMerge("larger", larger{})
	noError(t, n.Join(t.Context()))
	time.Sleep(5 * time.Minute) // bubble: virtual time
	check(n)
}

func (f *fixture) checkNeighbor(t *testing.T, n *tapestry.Node) {
	known := n.Host().Peerstore().Peers()
	if !slices.ContainsFunc(known, func(p peer.ID) bool { return tapestry.NodeIDFromPeer(p) == f.Neighbor }) {
		t.Errorf("the node knows %v, but not its neighbor %v", known, f.Neighbor)
	}
}

func checkIdentifiers(t *testing.T, n *tapestry.Node) {
	for app, want := range map[tapestry.AppID][]tapestry.GUID{"single": numbered(t, "a", 2), "batch": numbered(t, "b", batchSize)} {
		got := slices.SortedFunc(n.PublishedIn(app), func(a, b tapestry.GUID) int { return strings.Compare(a.String(), b.String()) })
		if !slices.Equal(got, want) {
			t.Errorf("%s: the %d published objects differ from the %d expected ones", app, len(got), len(want))
		}
	}
}

func providers(t *testing.T, n *tapestry.Node, content string) (all []peer.AddrInfo) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := cid.NewCidV1(cid.Raw, must(multihash.Sum([]byte(content), multihash.SHA2_256, -1))(t))
	for p := range n.Routing().FindProvidersAsync(ctx, c, 0) {
		all = append(all, p)
	}
	return all
}

func (f *fixture) checkValues(t *testing.T, n *tapestry.Node) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	if found := providers(t, n, "provided"); len(found) != 1 || found[0].ID != n.Host().ID() {
		t.Errorf("providers: %v, want the node", found)
	}
	if guests := providers(t, n, "guest"); len(guests) != 1 || fmt.Sprint(guests[0].Addrs) != "[/ip4/192.0.2.9/tcp/4001]" {
		t.Errorf("guests: %v", guests)
	} else if _, err := n.Routing().GetValue(ctx, routing.KeyForPublicKey(guests[0].ID)); err != nil {
		t.Errorf("value: %v", err)
	}
	if !f.since(2) {
		return
	}
	if merged, err := n.MergeValue(ctx, "merged", "larger", nil); err != nil || string(merged.Value) != "value" {
		t.Errorf("merged value: %q, %v", merged.Value, err)
	}
	if value, _, err := must(n.Register(ctx, "register"))(t).Read(ctx); err != nil || string(value) != "value" {
		t.Errorf("register: %q, %v", value, err)
	}
	if total, err := n.Counter("counter").Value(ctx); f.since(3) && (err != nil || total != 42) {
		t.Errorf("counter: %d, %v", total, err)
	}
}

// checkDaemon runs a daemon in real time, and checks all that never expires.
func (f *fixture) checkDaemon(t *testing.T) {
	store := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer store.Close()
	f.relocate(t, store.URL)
	if f.since(5) {
		f.checkRestriction(t)
	}
	// The second run reads what the first one has migrated. Only that one lists the roster, which
	// waits some seconds for the absent hosts.
	for _, run := range []string{"first run", "second run"} {
		t.Run(run, func(t *testing.T) {
			d, client := f.start(t)
			f.checkObjects(t, client)
			f.checkFiles(t, client)
			if f.since(2) {
				f.checkMirror(t, d, client)
			}
			if run == "first run" && f.since(3) && !f.since(5) {
				addSigner(t, client)
			}
			if run == "second run" && f.since(3) {
				f.checkRoster(t, client)
			}
		})
	}
	if f.since(4) {
		f.checkCopy(t)
	}
}

// relocate adapts the state directory to this machine, without a change of any format. It replaces
// the stored paths, their hashes and the store's URL. It also deletes the saved neighbors, whose
// ports may belong to other programs here.
func (f *fixture) relocate(t *testing.T, storeURL string) {
	hash := func(path string) string { return tapestry.GUIDFromBytes([]byte(path)).String() }
	quoted := func(path string) string { return `"` + base64.StdEncoding.EncodeToString([]byte(path)) + `"` }
	var pairs []string
	manifest := "state/folders/" + hash(fixtureRoot+"/folder")
	for _, name := range []string{"files/published.txt", nonUTF8File, "folder", "folder/sub/shared.txt", "copy", manifest} {
		from, to := fixtureRoot+"/"+name, f.root+"/"+name
		to = strings.Replace(to, hash(fixtureRoot+"/folder"), hash(f.root+"/folder"), 1)
		pairs = append(pairs, hash(from), hash(to), quoted(from), quoted(to))
	}
	replace := strings.NewReplacer(append(pairs, fixtureRoot, f.root, "http://"+fixtureOrigin, storeURL)...).Replace

	for _, dir := range []string{"folders", "copies"} {
		for _, path := range must(filepath.Glob(filepath.Join(f.state, dir, "*")))(t) {
			if text := string(must(os.ReadFile(path))(t)); replace(text) != text {
				noError(t, os.WriteFile(path, []byte(replace(text)), 0o600))
			}
			noError(t, os.Rename(path, filepath.Join(f.state, dir, replace(filepath.Base(path)))))
		}
	}
	store := must(state.OpenStore(f.state, func(error) {}))(t)
	for _, e := range must(must(store.Query(t.Context(), query.Query{}))(t).Rest())(t) {
		key, value := replace(e.Key), replace(string(e.Value))
		if key != e.Key || strings.HasSuffix(key, "neighbors") {
			noError(t, store.Delete(t.Context(), datastore.RawKey(e.Key)))
		}
		if key != e.Key || value != string(e.Value) {
			noError(t, store.Put(t.Context(), datastore.RawKey(key), []byte(value)))
		}
	}
	noError(t, store.Close())
}

// settings returns those of a daemon that contacts nothing but the store.
func (f *fixture) settings(t *testing.T) config.Config {
	sockets := must(os.MkdirTemp("", "tapestry"))(t) // The path of t.TempDir may be too long for a socket.
	t.Cleanup(func() { os.RemoveAll(sockets) })
	flags := map[string]any{
		"state": f.state, "socket": filepath.Join(sockets, "control.sock"), "listen": []string{"/ip4/127.0.0.1/tcp/0"}, "port_mapping": false,
		"mirror": "127.0.0.1:0", "mirror_offline": true, "mirror_min_free": "0", "mirror_origin": []string{fixtureOrigin},
	}
	if !f.since(3) {
		flags["private"] = false
	}
	return must(config.Load(config.Sources{Home: f.root, Flags: flags}))(t)
}

func (f *fixture) checkRestriction(t *testing.T) {
	cfg := f.settings(t)
	cfg.MirrorOrigin = nil
	d, err := daemon.Start(cfg, daemon.Options{Log: slog.New(slog.DiscardHandler)})
	if err == nil {
		d.Close()
	}
	if !errors.Is(err, tapestry.ErrOption) || !strings.Contains(err.Error(), "--mirror-origin "+fixtureOrigin) {
		t.Errorf("start without the restriction of the last run: %v", err)
	}
}

func (f *fixture) start(t *testing.T) (*daemon.Daemon, *control.Client) {
	cfg := f.settings(t)
	d := must(daemon.Start(cfg, daemon.Options{Log: slog.New(slog.NewTextHandler(t.Output(), nil))}))(t)
	t.Cleanup(func() { noError(t, d.Close()) })
	noError(t, d.Join(t.Context()))
	if d.ID() != f.Node || d.Network() != f.Network || (d.Access().Secrets > 0) != f.since(3) {
		t.Fatalf("node %v of network %q with %+v, want %v of %q", d.ID(), d.Network(), d.Access(), f.Node, f.Network)
	}
	return d, control.NewClient(cfg.ControlSocket(), time.Minute)
}

// eventually repeats check until it succeeds, because a daemon republishes in the background.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	err := check()
	for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); err = check() {
		time.Sleep(20 * time.Millisecond) // realtime: polls a daemon with real sockets
	}
	if err != nil {
		t.Error(err)
	}
}

func (f *fixture) checkObjects(t *testing.T, client *control.Client) {
	sets := map[tapestry.AppID][]tapestry.GUID{"single": numbered(t, "a", 2), "batch": numbered(t, "b", batchSize)}
	if f.since(6) {
		sets["store"] = numbered(t, "c", storeSize)
		stores := must(client.Status(t.Context(), control.StatusRequest{}))(t).Stores
		if len(stores) != 1 || stores[0].Name != "store" || stores[0].Objects != storeSize {
			t.Errorf("stores: %+v", stores)
		}
	}
	for app, guids := range sets {
		for _, g := range []tapestry.GUID{guids[0], guids[len(guids)-1]} {
			eventually(t, func() error {
				found, err := client.Locate(t.Context(), control.LocateRequest{GUID: g, App: app})
				if err != nil || len(found.Replicas) != 1 || found.Replicas[0].ID != f.Node {
					return fmt.Errorf("locate %v in %s: %+v, %v", g, app, found, err)
				}
				return nil
			})
		}
	}
}

func (f *fixture) checkFiles(t *testing.T, client *control.Client) {
	files := []string{"files/published.txt"}
	if !f.lacksNonUTF8 {
		files = append(files, nonUTF8File)
	}
	if f.since(3) {
		files = append(files, "folder/sub/shared.txt", "state/"+control.ManifestName(f.root+"/folder"))
		shares := must(client.Shares(t.Context(), control.SharesRequest{}))(t).Shares
		if len(shares) != 1 || shares[0].Dir != f.root+"/folder" || shares[0].GUID.String() != f.Folder ||
			slices.Contains(shares[0].Exclude, "excluded.txt") != f.since(4) {
			t.Errorf("shares: %+v, want folder %s", shares, f.Folder)
		}
	}
	for _, name := range files {
		want := must(os.ReadFile(filepath.Join(f.root, name)))(t)
		eventually(t, func() error {
			body, _, err := client.Fetch(t.Context(), tapestry.GUIDFromBytes(want))
			if err != nil {
				return fmt.Errorf("fetch %q: %w", name, err)
			}
			defer body.Close()
			if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, want) {
				return fmt.Errorf("fetch %q: %q, %v", name, got, err)
			}
			return nil
		})
	}
}

// checkCopy previews an update to a version that lacks a file. Only the copy's record permits the
// deletion of that file.
func (f *fixture) checkCopy(t *testing.T) {
	records, dir := filepath.Join(f.state, "copies"), filepath.Join(f.root, "copy")
	m := must(folder.Decode(must(folder.ReadRecord(records, dir))(t).Manifest))(t)
	m.Entries = slices.DeleteFunc(m.Entries, func(e folder.Entry) bool { return e.Path == "dropped.txt" })
	version := folder.Version{Manifest: must(m.Encode())(t)}
	preview := must(folder.DryRun(t.Context(), dir, version, folder.Options{Confirm: func(*folder.LossError) error { return nil }, Update: true, Records: records}))(t)
	if !slices.Equal(preview.Changes, []folder.Change{{Action: folder.Delete, Path: "dropped.txt"}}) {
		t.Errorf("update of the copy: %+v", preview.Changes)
	}
}

// limitedInvitation needs a signer.
var limitedInvitation = control.InviteRequest{Addresses: []string{"127.0.0.1:4001"}, For: time.Hour}

// addSigner gives an overlay a signer, as "tapestry invite --new-signer" does, and locks it.
func addSigner(t *testing.T, client *control.Client) {
	lock := control.LockRequest{Force: true}
	if _, err := client.LockOverlay(t.Context(), lock); err == nil {
		t.Error("an overlay without a signer has been locked")
	}
	must(client.Invite(t.Context(), control.InviteRequest{Addresses: limitedInvitation.Addresses, NewSigner: true}))(t)
	must(client.LockOverlay(t.Context(), lock))(t)
}

func (f *fixture) checkRoster(t *testing.T, client *control.Client) {
	roster := must(client.Roster(t.Context(), control.RosterRequest{}))(t)
	has := func(is func(tapestry.Member) bool) bool { return slices.ContainsFunc(roster.Members, is) }
	if !roster.Locked || !has(func(m tapestry.Member) bool { return m.ID == f.Node && m.Signer }) {
		t.Errorf("the node is not the signer of a locked overlay: %+v", roster)
	}
	admitted := has(func(m tapestry.Member) bool { return m.ID == f.Neighbor && m.Name == "neighbor" && m.Admitted })
	removed := has(func(m tapestry.Member) bool { return m.Name == "removed" && !m.Admitted && !m.Removed.IsZero() })
	if f.since(5) && (!admitted || !removed) {
		t.Errorf("want an admitted and a removed host: %+v", roster.Members)
	}
	if reply, err := client.Invite(t.Context(), limitedInvitation); err != nil || reply.Invitation.ID == "" {
		t.Errorf("signed invitation: %+v, %v", reply.Invitation, err)
	}
}

// checkMirror pulls from an offline mirror, for which tags and passwords never expire.
func (f *fixture) checkMirror(t *testing.T, d *daemon.Daemon, client *control.Client) {
	digest := func(content string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))) }
	get := func(path, password string) (status int, body string) {
		request := must(http.NewRequestWithContext(t.Context(), http.MethodGet, d.Mirror()+path, nil))(t)
		if strings.Contains(path, "/manifests/") {
			request.Header.Set("Accept", "application/vnd.oci.image.manifest.v1+json")
		}
		if password != "" {
			request.SetBasicAuth(strings.Replace(fixtureOrigin, ":", "__", 1)+"+user", password)
		}
		response := must(new(http.Transport).RoundTrip(request))(t)
		defer response.Body.Close()
		return response.StatusCode, string(must(io.ReadAll(response.Body))(t))
	}
	for name, password := range map[string]string{"public": "", "private": "password"} {
		image, layer, config := "/v2/"+name, name+" layer", `{"author":"`+name+`"}`
		contents := map[string]string{
			image + "/manifests/latest?ns=" + fixtureOrigin:             digest(layer),
			image + "/blobs/" + digest(config) + "?ns=" + fixtureOrigin: config,
			image + "/blobs/" + digest(layer) + "?ns=" + fixtureOrigin:  layer,
		}
		if f.since(8) {
			contents["/http/"+fixtureOrigin+"/"+name+".txt"] = name + " file"
		}
		for path, want := range contents {
			if status, body := get(path, password); status != http.StatusOK || !strings.Contains(body, want) {
				t.Errorf("%s: status %d, %q", path, status, body)
			}
			// Release 0.2.0 has not recorded who may read a blob, and an offline mirror cannot ask.
			restricted := password != "" && (f.since(3) || !strings.Contains(path, "/blobs/"))
			for _, wrong := range []string{"", "wrong"} {
				if status, _ := get(path, wrong); restricted && status == http.StatusOK {
					t.Errorf("%s is served with the password %q", path, wrong)
				}
			}
		}
		entries := must(client.MirrorList(t.Context(), control.MirrorSelection{Selectors: []string{digest(layer)}}))(t)
		if public := password == ""; len(entries) != 1 || entries[0].Public != public || entries[0].Pinned != (public && f.since(3)) {
			t.Errorf("%s: %+v", layer, entries)
		} else if f.since(3) && !slices.Equal(entries[0].Sources, []string{fixtureOrigin + "/" + name}) {
			t.Errorf("sources of the %s: %q", layer, entries[0].Sources)
		}
	}
	// The record that release 0.8.0 has for such a response may name the file of another client.
	if status, body := get("/http/"+fixtureOrigin+"/revalidated.txt", ""); (body == "revalidated file") != f.since(9) {
		t.Errorf("file with must-revalidate: status %d, %q", status, body)
	}
}
