package daemon

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

func TestReloadNarrowsServicesDespiteError(t *testing.T) {
	t.Chdir(t.TempDir())
	busy := must(net.Listen("tcp", "127.0.0.1:0"))
	defer busy.Close()
	fill := strings.NewReplacer("BUSY", busy.Addr().String(), "PEER", testPeer(1).String()).Replace
	saveConfig(t, "")
	d := must(startSaved())
	defer d.Close()
	d.loadConfig = func() (config.Config, error) {
		cfg, err := loadSaved()
		if err != nil {
			cfg = config.SalvageAccess(config.Sources{Flags: map[string]any{"state": "."}}, cfg)
		}
		return cfg, err
	}
	const closed = "expose:\n  db: {backend: 'BUSY', allow: []}\n"
	for text, narrowed := range map[string]string{
		closed + "seed_file: missing":                     "expose",
		closed + "proxy: BUSY":                            "expose",
		closed + "unknown: key":                           "expose",
		closed + "max_links: many":                        "expose",
		"zone: [eu\n" + closed:                            "expose",
		closed + "  other: typo":                          "expose",
		"connect: web=0 peer=PEER\nunknown: key":          "connect",
		"proxy_names: []\nproxy: typo":                    "proxy_names",
		"proxy_names: [web, db typo]\nproxy: 0":           "",
		"expose: ['db=BUSY allow=typo', 'db=1 allow=[]']": "",
		"expose: {db: {backend: 'BUSY', allow: [}}":       "",
		"exposed: db=BUSY":                                "",
	} {
		saveConfig(t, fill("expose: db=BUSY allow=PEER\nconnect: web=0\nproxy: 0"))
		must(d.Reread())
		saveConfig(t, fill(text))
		_, err := d.Reread()
		want := "; the former access still applies"
		if narrowed != "" {
			want = "only the revocations in " + narrowed + " have taken effect"
		}
		_, condition := subjects(d, "reload_failed")
		if !strings.Contains(fmt.Sprint(err), want) || !strings.Contains(condition, want) {
			t.Errorf("%q: want %q in the error %q and the condition %q", text, want, err, condition)
		}
	}
}

func TestDeferredProxyKeepsPins(t *testing.T) {
	d := &Daemon{initial: &plan{listeners: map[uint16][]listener{1080: {must(newListener("http", "tcp", "127.0.0.1:1080"))}}}}
	proxy := must(tunnel.ParseProxy("1080", []string{"db peer=" + testPeer(1).String()}))
	s, deferred := d.startableServices(&plan{services: tunnel.Settings{Proxy: proxy}})
	if len(deferred) != 1 || s.Proxy.Listen != "" || len(s.Proxy.Names) != 1 {
		t.Errorf("got %+v, with %v deferred", s.Proxy, deferred)
	}
}

func TestReloadEndsWarningsOfOpenOverlay(t *testing.T) {
	t.Chdir(t.TempDir())
	server := must(net.Listen("tcp", "127.0.0.1:0"))
	defer server.Close()
	saveFile(t, "peers", testPeer(1).String())
	saveConfig(t, "private: false")
	d := must(startSaved())
	defer d.Close()
	for _, text := range []string{"", "allow_file: peers"} {
		saveConfig(t, "private: false\n"+text)
		must(d.Reread())
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		warned := false
		err := d.api().Expose(ctx, tunnel.ExposeSpec{Name: "db", Backend: server.Addr().String()}, func(e tunnel.Event) {
			warned = warned || strings.Contains(e.Text, "is open")
			if strings.Contains(e.Text, "can connect") {
				cancel()
			}
		})
		if err != nil || warned != (text == "") {
			t.Errorf("%q: warned %t, error %v", text, warned, err)
		}
	}
}
