package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

func TestServiceMappings(t *testing.T) {
	const id = "12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN"
	dir := t.TempDir()
	load := func(text string) (tunnel.Settings, error) {
		for _, name := range []string{FileName, "my ca.pem"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "ID", id)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c, err := Load(Sources{Flags: map[string]any{"state": dir}})
		if err != nil {
			return tunnel.Settings{}, err
		}
		return c.Forwarding()
	}
	want := []tunnel.ExposeSpec{
		{Name: "web", Backend: "127.0.0.1:80"}, {Name: "web", Backend: "[::1]:81"},
		{Name: "db", Backend: "h:1", Allow: id + "," + id, ProxyProtocol: true, Check: "https://h/", CheckCA: filepath.Join(dir, "my ca.pem")},
	}
	const options = "backend: 'h:1', allow: [&id ID, *id], proxy_protocol: yes, check: 'https://h/', check_ca: my ca.pem}"
	for _, text := range []string{
		"expose:\n- web=80\n- web=[::1]:81\n- db=h:1 allow=ID allow=ID proxy-protocol check=https://h/ check-ca=my\\ ca.pem",
		"expose:\n  web: [80, '[::1]:81']\n  db: {" + options,
		"expose:\n- web: 80\n- name: web\n  backend: [::1]:81\n- {name: db, " + options,
	} {
		if s, err := load(text); err != nil || !slices.Equal(s.Expose, want) {
			t.Errorf("%s: %+v, %v", text, s.Expose, err)
		}
	}
	s, err := load("connect: {db: {listen: 5432, peer: ID, affinity: client, grace: 1d}}")
	if err != nil || len(s.Connect[0].Peers) != 1 || s.Connect[0].Affinity != "client" || s.Connect[0].Grace != 24*time.Hour {
		t.Errorf("%+v, %v", s.Connect, err)
	}
	s, err = load(`connect: {db: {listen: 1, prefer: "'a\tgrace=1s,"}}`)
	if err != nil || s.Connect[0].Prefer != "'a\tgrace=1s," {
		t.Errorf("a value was parsed as text: %+v, %v", s.Connect, err)
	}
	s, err = load("expose: {admin: {backend: 1}}\nconnect: [admin: 2, proxy=3]")
	if err != nil || len(s.Expose) != 1 || len(s.Connect) != 2 {
		t.Errorf("services with the names of settings: %+v, %v", s, err)
	}
	for _, empty := range []string{"[]", "", "''", "['']", "null", "\n    # - ID", "\n    -"} {
		s, err := load("expose:\n  db:\n    backend: 1\n    allow: " + empty + "\nconnect:\n  db:\n    listen: 2\n    peer: " + empty)
		if err != nil || s.Expose[0].Allow != tunnel.EmptyList || !s.Connect[0].OnlyPeers {
			t.Errorf("mappings with %q: %+v, %v", empty, s, err)
		}
	}
	for _, empty := range []string{"[]", "", "''"} {
		s, err := load(strings.ReplaceAll("expose:\n- db=1 allow=X grace=1s\nconnect: db=2 peer=X\nproxy: 3\nproxy_names: X", "X", empty))
		if err != nil || s.Expose[0].Allow != tunnel.EmptyList || !s.Connect[0].OnlyPeers || !s.Proxy.OnlyNames {
			t.Errorf("texts with %q: %+v, %v", empty, s, err)
		}
	}
	for text, want := range map[string]string{
		"expose:\n  db: 1\n  allow: ID":                 "want host and port",
		"expose:\n  db: 1\n  admin: 9090":               "line 3: admin is a setting",
		"connect:\n  Max-Links: [1, 2]":                 "write Max-Links: {listen: ADDRESS}",
		"expose:\n- db: 1\n  allow: ID":                 "want a name and an address",
		"expose: {db: {backend: 1, check: ''}}":         "has no value",
		"expose: {db: {backend: 1, allow: laptop}}":     "not authenticated",
		"expose: {db: {backend: 1, allow: {zone: eu}}}": "allow: want a value",
		"expose: {db: {backend: 1, alow: ID}}":          `db, line 1: unknown option "alow"`,
		"expose: {db: {backend: [1, 2]}}":               "one per entry",
		"connect: {db: {listen: 1, grace: 30}}":         "want a duration",
		"exposes: {x: 1}":                               `:1: unknown key "exposes" (known:`,
		"exposes: [{x: 1}]":                             `:1: unknown key "exposes" (known:`,
		"http_hosts: [*.a.test]":                        "quote values",
		"http_hosts: *a":                                "quote values",
		"zone: {x: 1}":                                  "zone takes a single value",
		"proxy: localhost":                              "want a port",
		"proxy: 1\nproxy_names: [db, DB peer=ID]":       "listed twice",
	} {
		if _, err := load(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
