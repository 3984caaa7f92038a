package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/internal/p2p/transports"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

func saveFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// saveConfig writes the config file in the working directory, which is also the state directory.
func saveConfig(t *testing.T, text string) {
	t.Helper()
	if !strings.Contains(text, "listen:") {
		text += "\nlisten: /ip4/127.0.0.1/tcp/0"
	}
	saveFile(t, config.FileName, text+"\nport_mapping: false\nmirror_offline: true\n")
}

func loadSaved() (config.Config, error) {
	return config.Load(config.Sources{Flags: map[string]any{"state": "."}})
}

func startSaved() (*Daemon, error) {
	cfg, err := loadSaved()
	if err != nil {
		return nil, err
	}
	return Start(cfg, Options{Version: "test", Log: slog.New(slog.DiscardHandler), Level: new(slog.LevelVar), Settings: loadSaved})
}

// checkSaved calls Check, and fails the test if that changes the top of the state directory.
func checkSaved(t *testing.T, socket string) error {
	t.Helper()
	cfg, err := loadSaved()
	if err != nil {
		return err
	}
	stamp := func() string {
		files, _ := filepath.Glob("*")
		return stampOf(files)
	}
	before := stamp()
	_, err = Check(t.Context(), cfg, socket)
	if after := stamp(); socket == "" && after != before {
		t.Errorf("Check has changed\n%sto\n%s", before, after)
	}
	return err
}

func attributes(n int) (text string) {
	for i := range n {
		text += fmt.Sprintf("\n- a%d=1", i)
	}
	return "attribute:" + text
}

// fragments are independent parts of a config file for a member of the private overlay "ours". BUSY
// is another program's address, and FREE an unused one.
var fragments = []struct{ valid, invalid []string }{
	{[]string{"max_links: 16"}, []string{"max_links: 15", "max_link: 16", "max_pointers: -1"}},
	{[]string{"zone: eu"}, []string{"zone: " + strings.Repeat("z", 300), "zone: [eu"}},
	{[]string{attributes(15)}, []string{attributes(16), "attribute: zone=eu", "attribute: a-b=c"}},
	{[]string{"network: ours"}, []string{"network: theirs"}},
	{[]string{"private: true"}, []string{"join: nonsense", "join_file: missing", "secret_file: junk", "join_file: own\nannounce: 127.0.0.1:1"}},
	{[]string{"allow_file: peers"}, []string{"allow_file: junk", "certificate_file: junk", "swarm_key_file: junk", "seed_file: missing"}},
	{[]string{"socket: other.sock"}, []string{"socket: junk", "socket: missing/s", "socket: " + strings.Repeat("s", 108)}},
	{
		[]string{"mirror: 127.0.0.1:0\nmirror_credentials: auths", "mirror_credentials: missing"},
		[]string{
			"mirror: BUSY", "mirror: 127.0.0.1:0\nmirror_credentials: junk", "mirror: 127.0.0.1:0\nmirror_registries: {r.test: {ca: junk}}",
			"mirror: 127.0.0.1:0\nmirror_hub: http://hub.test/?q", "ipfs: relative",
		},
	},
	{
		[]string{"http: FREE", "health: FREE", "proxy: FREE", "listen: FREE"},
		[]string{
			"http: BUSY", "listen: BUSY", "proxy: BUSY", "http: 127.0.0.1:65536", "listen: /ip4/127.0.0.1/udp/0", "http: FREE\nadmin: FREE",
			"listen: FREE\nconnect: a=FREE", "connect: [a=FREE, b=FREE]", "expose: a=FREE\nconnect: a=FREE", "expose: [a=FREE, A=FREE]",
			"expose: a=FREE check=https://FREE check-ca=junk",
		},
	},
}

// randomConfigs returns configurations, and whether each is valid. Each fragment occurs in one.
func randomConfigs(rng *rand.Rand) (texts []string, valid map[string]bool) {
	valid = map[string]bool{}
	for i, f := range fragments {
		for k, text := range slices.Concat(f.valid, f.invalid) {
			for j, other := range fragments {
				if j != i && rng.IntN(2) == 0 {
					text += "\n" + other.valid[rng.IntN(len(other.valid))]
				}
			}
			texts, valid[text] = append(texts, text), k < len(f.valid)
		}
	}
	rng.Shuffle(len(texts), func(i, j int) { texts[i], texts[j] = texts[j], texts[i] })
	return texts, valid
}

func TestStartReloadAndCheckAgree(t *testing.T) {
	t.Chdir(t.TempDir())
	saveFile(t, "junk", "not valid")
	saveFile(t, "peers", onePeer)
	saveFile(t, "auths", "\uFEFF{\"auths\": {}}")
	saveFile(t, "own", token.Token{Network: "ours", Secrets: []string{tapestry.NewSecret()}, Seeds: []string{"127.0.0.1:1"}}.Encode())
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	addresses := strings.NewReplacer("BUSY", busy.Addr().String(), "FREE", freeAddress(t))
	good := "private: true\nnetwork: ours"
	texts, valid := randomConfigs(rand.New(rand.NewPCG(1, 0)))
	for _, template := range texts {
		saveConfig(t, good)
		must(0, state.LastRun{}.Save("."))
		d, err := startSaved()
		if err != nil {
			t.Fatal(err)
		}
		must(0, state.LastRun{}.Save(".")) // The verdict must not depend on former configurations.
		text := addresses.Replace(template)
		saveConfig(t, text)
		beside := checkSaved(t, d.cfg.ControlSocket())
		_, reload := d.Reread()
		d.Close()
		alone := checkSaved(t, "")
		d, start := startSaved()
		if start == nil {
			good = text
			d.Close()
		}
		verdicts := []string{fmt.Sprint(start), fmt.Sprint(errors.Unwrap(reload)), fmt.Sprint(beside), fmt.Sprint(alone)}
		if (start == nil) != valid[template] || len(slices.Compact(slices.Clone(verdicts))) > 1 {
			t.Errorf("%s\nis valid: %t; start, reload, and check with and without a daemon: %q", text, valid[template], verdicts)
		}
	}
}

// Root may write to any directory, so some of these are valid for it.
func TestStartAndCheckAgreeOnDirectories(t *testing.T) {
	t.Chdir(t.TempDir())
	saveConfig(t, "")
	saveFile(t, "mirror", "")
	if err := errors.Join(os.Mkdir("closed", 0o500), os.Symlink("missing", "dangling")); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*config.Config){
		"new state":          func(c *config.Config) { c.State = "a/b/c" },
		"closed parent":      func(c *config.Config) { c.State = "closed/a/b" },
		"dangling link":      func(c *config.Config) { c.State = "dangling" },
		"below a link":       func(c *config.Config) { c.State = "dangling/a" },
		"below a file":       func(c *config.Config) { c.State = "mirror/a" },
		"closed socket":      func(c *config.Config) { c.Socket = "closed/socket" },
		"file for the cache": func(c *config.Config) { c.Mirror = "127.0.0.1:0" },
	} {
		cfg, err := loadSaved()
		if err != nil {
			t.Fatal(err)
		}
		change(&cfg)
		_, check := Check(t.Context(), cfg, "")
		d, start := Start(cfg, Options{Version: "test", Log: slog.New(slog.DiscardHandler)})
		if start == nil {
			d.Close()
		}
		if (check == nil) != (start == nil) {
			t.Errorf("%s: check: %v; start: %v", name, check, start)
		}
	}
}

func TestCheckWarnsOfBusyConnectPort(t *testing.T) {
	t.Chdir(t.TempDir())
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	saveConfig(t, fmt.Sprintf("private: true\nconnect: [busy=%s, free=%s]", busy.Addr(), freeAddress(t)))
	cfg, err := loadSaved()
	if err != nil {
		t.Fatal(err)
	}
	expectWarning := func(socket string) {
		warnings, err := Check(t.Context(), cfg, socket)
		if err != nil || len(warnings) != 1 || warnings[0].Subject != busy.Addr().String() {
			t.Errorf("socket %q: got %v, %v; want one warning", socket, warnings, err)
		}
	}
	expectWarning("")
	d, err := startSaved()
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	expectWarning(cfg.ControlSocket())
}

// freeAddress returns a loopback address with a port that the kernel does not assign by itself.
func freeAddress(t *testing.T) string {
	t.Helper()
	_, ports, err := transports.AssignPorts([]multiaddr.Multiaddr{multiaddr.StringCast("/ip4/127.0.0.1/tcp/0")}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint("127.0.0.1:", ports[0])
}

func TestListenerCovers(t *testing.T) {
	linux := runtime.GOOS == "linux"
	for pair, want := range map[string]bool{
		"tcp :80 tcp 0.0.0.0:80": true, "tcp :80 tcp [::1]:80": linux, "tcp4 0.0.0.0:80 tcp [::1]:80": false,
		"tcp 127.0.0.1:80 tcp 127.0.0.2:80": false, "udp4 0.0.0.0:80 tcp :80": false, "tcp :0 tcp :0": false,
	} {
		f := strings.Fields(pair)
		a, errA := newListener("a", f[0], f[1])
		b, errB := newListener("b", f[2], f[3])
		if err := errors.Join(errA, errB); err != nil || a.covers(b) != want {
			t.Errorf("%s: want %t; error: %v", pair, want, err)
		}
	}
}
