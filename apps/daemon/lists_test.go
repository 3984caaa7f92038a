package daemon

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func testPeer(i int) peer.ID { return must(peer.IDFromPrivateKey(p2ptest.Key(1, i))) }

// certify saves a certificate for the daemon in the working directory, and returns the settings
// that require certificates.
func certify(t *testing.T) string {
	self := must(peer.IDFromPrivateKey(must(state.CreateKey("."))))
	c := admission.Certificate{Network: tapestry.DefaultNetwork, Peer: self, Serial: 99, Until: time.Now().AddDate(1, 0, 0)}
	saveFile(t, "certificate", must(c.Sign(p2ptest.Key(1, 0))))
	return fmt.Sprintf("operator: %s\ncertificate_file: certificate\n", testPeer(0))
}

// subjects returns the subjects and texts of the daemon's conditions of one kind.
func subjects(d *Daemon, kind string) (all []string, texts string) {
	for _, c := range d.health.Conditions(0) {
		if c.Kind == kind {
			all = append(all, c.Subject)
			texts += c.Text + "\n"
		}
	}
	slices.Sort(all)
	return all, texts
}

func TestReloadAppliesLists(t *testing.T) {
	// Peers A, B and C have the serial numbers 1, 2 and 3. Each step writes one file, and reloads.
	lines := strings.NewReplacer("A", testPeer(1).String(), "B", testPeer(2).String(), "C", testPeer(3).String(), " ", "\n")
	const broken = "\nseed_file: missing"
	for name, steps := range map[string][]struct{ file, contents, config, admitted, outcome string }{
		"allow": {
			{"x", "", "allow_file: x", "ABC", "error"},
			{"x", "A B", "allow_file: x", "AB", "[allow_file] []"},
			{"x", "B A", "allow_file: x", "AB", "[] []"},
			{"y", "B C", "allow_file: y" + broken, "B", "error"},
			{"y", "B C", "allow_file: y", "BC", "[allow_file] []"},
			{"y", "B typo", "allow_file: y", "BC", "error"},
			{"y", "B C", "", "BC", "[] [allow_file]"},
			{"y", "", "", "BC", "[] [allow_file]"},
			{"y", "A C", "", "AC", "[allow_file] [allow_file]"},
			{"y", "A", "allow_file: missing", "A", "error"},
			{"y", "", "allow_file: y", "", "error"},
		},
		"revoked": {
			{"x", "", "revoked_file: x", "ABC", "[revoked_file] []"},
			{"y", "A", "revoked_file: y", "BC", "[revoked_file] []"},
			{"y", "2", "revoked_file: y" + broken, "C", "error"},
			{"y", "2", "revoked_file: y", "AC", "[revoked_file] []"},
			{"y", "2", "", "AC", "[] [revoked_file]"},
			{"y", "typo 3", "revoked_file: y", "A", "error"},
			{"y", "1", "unknown: key", "", "error"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			base := certify(t)
			saveConfig(t, base)
			d := must(startSaved())
			defer d.Close()
			for _, step := range steps {
				saveFile(t, step.file, lines.Replace(step.contents))
				saveConfig(t, base+step.config)
				outcome, admitted := "error", ""
				if reply, err := d.reread(control.ReloadRequest{ConfirmAccess: true}); err == nil {
					outcome = fmt.Sprint(reply.Applied, reply.Restart)
				}
				for i, name := range "ABC" {
					l, c := d.guard.lists.Load(), admission.Certificate{Peer: testPeer(i + 1), Serial: uint64(i + 1)}
					if l.allows(tapestry.NodeIDFromPeer(c.Peer)) && !l.revoked.revokes(c) {
						admitted += string(name)
					}
				}
				if outcome != step.outcome || admitted != step.admitted {
					t.Fatalf("%q: got %s, with %q admitted", step, outcome, admitted)
				}
			}
		})
	}
}

type echoer struct{ tapestry.Handler }

func (echoer) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) { io.Copy(s, s) }

func TestReloadEndsOnlyDownloadsOfUnlistedNodes(t *testing.T) {
	start := func() *Daemon {
		t.Chdir(t.TempDir())
		saveConfig(t, "private: false")
		cfg := must(loadSaved())
		cfg.State = t.TempDir()
		d := must(Start(cfg, Options{Version: "test", Log: slog.New(slog.DiscardHandler), Settings: loadSaved}))
		t.Cleanup(func() { d.Close() })
		d.node.Handle("echo", echoer{})
		return d
	}
	works := func(s network.Stream) bool {
		s.Write([]byte{1})
		_, err := io.ReadFull(s, make([]byte, 1))
		return err == nil
	}
	open := func(from, to *Daemon) network.Stream {
		for {
			s := must(from.node.OpenStreamTo(t.Context(), *host.InfoFromHost(to.host), tapestry.GUID{1}, "echo"))
			if !works(s) {
				t.Fatal("an open daemon has refused a stream")
			}
			if strings.Contains(string(s.Protocol()), "bulk") {
				return s
			}
			s.Reset() // The dial was slow.
		}
	}
	listed, unlisted, d := start(), start(), start()
	streams := []network.Stream{open(listed, d), open(d, listed), open(unlisted, d), open(d, unlisted)}
	saveFile(t, "peers", listed.Peer().String())
	saveConfig(t, "allow_file: peers")
	must(d.Reread())
	for i, s := range streams {
		if got := works(s); got != (i < 2) {
			t.Errorf("stream %d works: %t", i, got)
		}
	}
	if got := d.Access().Summary; got != "private (allow file)" || !d.node.Status().Private {
		t.Errorf("access: %s", got)
	}
}

func TestReloadRetiresSecretDespiteError(t *testing.T) {
	t.Chdir(t.TempDir())
	a, b := tapestry.NewSecret(), tapestry.NewSecret()
	saveFile(t, "shared", a+"\n"+b)
	saveConfig(t, "secret_file: shared")
	d := must(startSaved())
	defer d.Close()
	saveConfig(t, "secret_file: shared\ntypo: 1")
	for i, contents := range []string{b, a + "\n" + b, ""} {
		saveFile(t, "shared", contents)
		if _, err := d.Reread(); err == nil || !slices.Equal(d.guard.private.Secrets, []string{b}) {
			t.Errorf("step %d: %v, with %d secrets", i, err, len(d.guard.private.Secrets))
		}
	}
}

func TestReloadReportsPendingRestrictions(t *testing.T) {
	t.Chdir(t.TempDir())
	saveFile(t, "text", tapestry.NewSecret())
	saveFile(t, "serials", "1")
	saveFile(t, "psk", swarm)
	saveConfig(t, "private: false")
	d := must(startSaved())
	defer d.Close()
	expect := func(text, keys string) {
		saveConfig(t, text)
		must(d.Reread())
		if _, got := subjects(d, "restart_needed"); !strings.Contains(got, keys+"; the former access rules") || len(d.Access().By) > 0 {
			t.Errorf("%s: got %q, and access by %v", text, got, d.Access().By)
		}
	}
	expect(certify(t)+"revoked_file: serials", "operator, revoked_file")
	expect("private: true", "private")
	expect("", "private")
	expect("secret_file: text", "secret_file")
	expect("swarm_key_file: psk", "swarm_key_file")
	expect("private: false\nmirror_origin: r.test", "mirror_origin")
	expect("private: false\nhttp: 127.0.0.1:0\nhttp_token_file: text", "http_token_file")
	saveFile(t, "secret", tapestry.NewSecret())
	expect("", "secret_file")
}
