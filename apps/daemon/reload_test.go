package daemon

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
)

func TestReloadListsAppliedAndPendingSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	saveFile(t, "token", "one\n")
	text := "private: false\nhttp: 127.0.0.1:0\nhttp_token_file: token\nnetwork: 0123\n"
	saveConfig(t, strings.Replace(text, "0123", "83", 1)) // as earlier versions read it
	d, err := startSaved()
	if err != nil {
		t.Fatal(err)
	}
	d.Close()
	saveConfig(t, text)
	if d, err = startSaved(); err != nil || d.Network() != "83" {
		t.Fatalf("the daemon is not in its former network: %v", err)
	}
	defer d.Close()
	expect := func(line, applied, restart string) {
		t.Helper()
		text += line + "\n"
		saveConfig(t, text)
		if got, err := d.reread(control.ReloadRequest{}); err != nil || strings.Join(got.Applied, " ") != applied || strings.Join(got.Restart, " ") != restart {
			t.Errorf("got %+v, %v; want %q applied, and a restart for %q", got, err, applied, restart)
		}
	}
	expect("", "", "")
	saveFile(t, "token", "\uFEFF\"one\"\r\n")
	expect("", "", "")
	saveFile(t, "token", "two\n")
	expect("", "http_token_file", "")
	expect("connect: web=0\nlog_level: debug", "connect log_level", "")
	expect("weight: 0", "weight", "")
	if got := stack.Of(d.node).Overlay.P2P.Weight(); got != 0 {
		t.Errorf("the weight is %d after a reload, want 0", got)
	}
	saveFile(t, "seeds", "")
	expect("seed_file: seeds", "seed_file", "")
	saveFile(t, "seeds", "127.0.0.1:1")
	expect("", "seed_file", "")
	expect("zone: eu", "", "zone")
	text = strings.Replace(text, "0123", "other", 1)
	expect("", "", "network zone")
	saveFile(t, "psk", swarm)
	expect("swarm_key_file: psk", "", "network swarm_key_file zone")
	if err := os.Remove("token"); err != nil {
		t.Fatal(err)
	}
	saveConfig(t, strings.Replace(text, "debug", "error", 1))
	if _, err := d.Reread(); err == nil || d.guard.token() != "two" || d.level.Level() != slog.LevelDebug {
		t.Errorf("without the token file: error %v, token %q, level %v", err, d.guard.token(), d.level)
	}
}
