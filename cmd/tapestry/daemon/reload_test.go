package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// Reread lists a setting only if its change needs a restart.
func TestRereadListsSettingsThatNeedRestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	save := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	save("one\n")
	next := config.Config{Network: "0123", FormerNetwork: "83", HTTPTokenFile: path}
	d := &Daemon{cfg: next, loadConfig: func() (config.Config, error) { return next, nil }}
	d.cfg.Network = "83" // as set by keepNetwork
	if err := d.openSecrets(); err != nil {
		t.Fatal(err)
	}
	overlay := tapestrytest.NewOverlay()
	defer overlay.Close()
	d.node = overlay.Add("")
	d.log = slog.New(slog.DiscardHandler)
	if err := d.openServices(); err != nil {
		t.Fatal(err)
	}
	defer d.forwarder.Stop()
	expect := func(when string, want ...string) {
		t.Helper()
		if got, err := d.Reread(); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: a restart for %q, %v; want %q", when, got, err, want)
		}
	}
	expect("nothing has changed")
	save("\uFEFF\"one\"\r\n")
	expect("the same token")
	save("two\n")
	expect("another token")
	if d.token() != "two" {
		t.Errorf("the token is %q", d.token())
	}
	next.Connect = []string{"web=0"}
	expect("a service")
	next.Zone = "eu"
	expect("a zone", "zone")
	next.Network, next.FormerNetwork = "other", ""
	expect("another network", "network", "zone")
	next.SwarmKeyFile = filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(next.SwarmKeyFile, []byte(swarm), 0o600); err != nil {
		t.Fatal(err)
	}
	expect("a swarm key", "network", "swarm_key_file", "zone")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if later, err := d.Reread(); err == nil {
		t.Errorf("without the token: a restart for %q", later)
	}
	if d.token() != "two" {
		t.Errorf("after a reload that failed the token is %q", d.token())
	}
}
