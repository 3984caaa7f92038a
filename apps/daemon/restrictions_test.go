package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// Each restriction is crossed with each way to lose it, at a start and at a reload.
func TestMissingRestrictionIsRefused(t *testing.T) {
	certified := map[string]any{"certificate_file": "certificate"}
	operated := map[string]any{"certificate_file": "certificate", "operator": testPeer(0).String()}
	for _, c := range []struct {
		name, with, without string
		flags               map[string]any
		restart             string // what a reload that adds the restriction leaves
	}{
		{"allow_file", "allow_file: peers", "allow_file:", nil, "relay_max_bytes relay_max_time"},
		{"swarm_key_file", "swarm_key_file: psk", "swarm_key_file:", nil, "swarm_key_file"},
		{"operator", "operator: " + testPeer(0).String(), "operator: []", certified, "operator"},
		{"revoked_file", "revoked_file: revoked", "revoked_file:", operated, ""},
		{"mirror_origin", "mirror_origin: r.test", "mirror_origin:", map[string]any{"mirror": "127.0.0.1:0"}, "mirror_origin"},
		{"proxy_names", "proxy_names: db", "", map[string]any{"proxy": "127.0.0.1:0"}, ""},
		{"expose db allow", "expose: {DB: {backend: 5432, allow: []}}", "expose: ['db=5432 allow=[]', db=5433]", nil, ""},
		{"connect db peer", "connect: db=0 peer=" + onePeer, "connect: db=0", nil, ""},
		{"connect db peer", "connect: db=0 peer=" + onePeer, "proxy: 127.0.0.1:0", nil, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSite(t, c.flags)
			s.flags["private"] = "false"
			certify(t)
			saveFile(t, "peers", onePeer)
			saveFile(t, "psk", swarm)
			saveFile(t, "revoked", "7")
			s.write(c.with)
			s.expectStart("with it", runs)
			if !strings.Contains(c.name, " ") {
				must(0, os.Remove(config.FileName))
				s.expectStart("the config file is lost", lacks(c.name))
			}
			s.write(c.without)
			s.expectStart("without it", lacks(c.name))
			s.expectStart("again", lacks(c.name))
			must(0, state.DropRestriction(".", c.name))

			d := must(s.start())
			reload := func(text string, q control.ReloadRequest) (control.ReloadReply, error) {
				s.write(text)
				return d.reread(q)
			}
			if reply := must(reload(c.with, control.ReloadRequest{})); strings.Join(reply.Restart, " ") != c.restart {
				t.Errorf("added by a reload: %+v", reply)
			}
			_, err := reload(c.without, control.ReloadRequest{})
			if wasPending := c.restart == c.name; (err == nil) != wasPending {
				t.Errorf("removed by the next: %v", err)
			}
			d.Close()

			s.write(c.with)
			d = must(s.start())
			for _, q := range []control.ReloadRequest{{}, {ConfirmAccess: true, Restriction: "other"}} {
				if _, err := reload(c.without, q); !strings.Contains(fmt.Sprint(err), lacks(c.name)) {
					t.Errorf("a reload with %+v: %v", q, err)
				}
			}
			if reply := must(reload(c.without, control.ReloadRequest{ConfirmAccess: true, Restriction: c.name})); !slices.Equal(reply.Confirmed, []string{c.name}) {
				t.Errorf("confirmed: %+v", reply)
			}
			must(d.Reread())
			d.Close()
			s.expectStart("after the confirmation", runs)
		})
	}
}

func TestSecretIsARestriction(t *testing.T) {
	s := newSite(t, nil)
	s.expectStart("created", runsPrivate)
	s.write("secret_optional: true")
	s.expectStart("optional", lacks("secret"))
	must(0, errors.Join(os.Remove("secret"), os.Remove(state.OverlayFile)))
	s.write("private: false")
	s.expectStart("deleted", lacks("secret"))
	must(0, state.DropRestriction(".", "secret"))
	s.expectStart("dropped", runsOpen)
}

func TestRemovingAFeatureWidensNothing(t *testing.T) {
	s := newSite(t, nil)
	s.write("proxy: 127.0.0.1:0\nproxy_names: db\nmirror: 127.0.0.1:0\nmirror_origin: r.test\nexpose: db=5432 allow=[]\nconnect: web=0 peer=" + onePeer)
	s.expectStart("with all", runs)
	s.write("")
	s.expectStart("with none", runs)
	s.write("expose: db=5432")
	s.expectStart("a service returns without the list of an earlier run", runs)
}

func TestDroppingOneRestrictionLeavesTheOthers(t *testing.T) {
	s := newSite(t, map[string]any{"private": "true", "proxy": "127.0.0.1:0"})
	saveFile(t, "peers", onePeer)
	s.write("allow_file: peers\nproxy_names: db")
	s.expectStart("with both", runs)
	s.write("")
	for _, name := range []string{"", "allow"} {
		if err := state.DropRestriction(".", name); !strings.Contains(fmt.Sprint(err), `["allow_file" "proxy_names" "secret"]`) {
			t.Errorf("dropping %q: %v", name, err)
		}
	}
	must(0, state.DropRestriction(".", "proxy_names"))
	s.expectStart("afterwards", lacks("allow_file"))
}

func TestRecordsOfReleases(t *testing.T) {
	for record, want := range map[string]string{
		`{"allow_file": ["/peers"]}`: lacks("allow_file"),
		`{"allow_file": ["/peers"], "file of allow_file": ["config.yaml"], "not in effect": ["secret"]}`: lacks("allow_file"),
		`{"allow_file": ["/peers"], "not in effect": ["allow_file", "secret"], "serving": ["mirror"]}`:   runsOpen,
		`{"allow_file": ["/peers"], "not in effect": ["allow_file"], "empty settings": []}`:              lacks("allow_file"),
		`{"secret": ["required"], "not in effect": []}`:                                                  lacks("secret"),
		`{"allow_file": [`: "the file is damaged",
		``:                 "the file is damaged",
	} {
		s := newSite(t, map[string]any{"private": "false"})
		saveFile(t, "restrictions.json", record)
		s.expectStart(record, want)
	}
}

func TestFailedStartIsNoRun(t *testing.T) {
	s := newSite(t, map[string]any{"private": "false"})
	saveFile(t, "peers", onePeer)
	s.expectStart("open", runsOpen)
	s.write("allow_file: peers")
	locked := must(state.OpenStore(".", func(error) {}))
	if _, err := Start(must(s.load()), Options{Log: slog.New(slog.DiscardHandler)}); !errors.Is(err, tapestry.ErrDatastore) {
		t.Fatalf("a start with a locked datastore: %v", err)
	}
	locked.Close()
	s.write("")
	s.expectStart("as open as the last run", runsOpen)
}
