package config_test

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func TestMirrorSettings(t *testing.T) {
	src := sources(t, `
mirror_remember: 7d
mirror_credentials: ~/.docker/config.json
mirror_origin: ["*.example.org", "reg.test:5000"]
mirror_registries:
  Reg.Test:5000: &tls
    ca: certs/ca.pem
    cert: /etc/client.pem
    key: ~/client.key
  copy.test: *tls
  lab.test: {plain-http: yes}
  docker.io: {upstream: "https://harbor.test/hub", insecure_skip_verify: true}
`)
	src.Environ = append(src.Environ, "TAPESTRY_MIRROR_HOSTS=a.example.org,b.example.org", "TAPESTRY_MIRROR_OFFLINE=true")
	c, err := config.Load(src)
	if err != nil {
		t.Fatal(err)
	}
	if c.MirrorRemember != 7*24*time.Hour || c.MirrorCredentials != "/home/me/.docker/config.json" || !c.MirrorOffline || len(c.MirrorHosts) != 2 {
		t.Errorf("got %+v", c)
	}
	withTLS := mirror.Registry{CA: filepath.Join(c.State, "certs/ca.pem"), Cert: "/etc/client.pem", Key: "/home/me/client.key"}
	want := map[string]mirror.Registry{
		"reg.test:5000": withTLS, "copy.test": withTLS, "lab.test": {PlainHTTP: true},
		"docker.io": {Upstream: "https://harbor.test/hub", InsecureSkipVerify: true},
	}
	if !maps.Equal(c.MirrorRegistries, want) {
		t.Errorf("got %+v, want %+v", c.MirrorRegistries, want)
	}
	changed := c
	changed.MirrorRegistries = nil
	if keys := config.Changed(c, changed); !slices.Equal(keys, []string{config.RegistriesKey}) {
		t.Errorf("changed: %v", keys)
	}
}

func TestMirrorRegistriesEmpty(t *testing.T) {
	for _, file := range []string{"mirror_registries:", "mirror_registries: {}"} {
		if c, err := config.Load(sources(t, file)); err != nil || len(c.MirrorRegistries) > 0 {
			t.Errorf("%s: got %v, %v", file, c.MirrorRegistries, err)
		}
	}
}

func TestMirrorSettingsInvalid(t *testing.T) {
	const registries = "mirror_registries:\n  "
	for file, want := range map[string]string{
		"mirror_origin: https://reg.test":                            "without a scheme or path",
		"mirror_origin: docker.io/library":                           "without a scheme or path",
		"mirror_origin: .example.org":                                "*.example.org",
		"mirror_outage_trust: a..org:5000":                           "mirror_outage_trust",
		"mirror_hosts: .example.org":                                 "*.example.org",
		"mirror_private_origin: reg.test":                            "HOST+USER:PASSWORD",
		"mirror_origin: '[a'":                                        "mirror_origin",
		"mirror_outage_trust: https://registry.test":                 "mirror_outage_trust",
		"mirror_hosts: http://mirror.test":                           "mirror_hosts",
		"mirror_hub: ftp://hub.test":                                 "mirror_hub",
		"mirror_remember: 0s":                                        "at least 1s",
		"mirror_registries: [reg.test]":                              "config.yaml:1: mirror_registries: want settings by host",
		registries + "https://reg.test: {ca: x}":                     "config.yaml:2: mirror_registries: https://reg.test: want a host",
		registries + "a.test: {}\n  A.test: {}":                      "config.yaml:3: mirror_registries: a.test: duplicate host",
		registries + "a.test: x":                                     "want keys and values",
		registries + "a.test: {skip_verify: true}":                   "skip_verify: unknown key (known: ca,",
		registries + "a.test: {ca: x, ca: y}":                        "duplicate key ca",
		registries + "a.test: {ca: [x, y]}":                          "ca: want one value",
		registries + "a.test: {key: x}":                              "key: requires cert",
		registries + "a.test: {plain_http: maybe}":                   "plain_http",
		registries + "a.test: {plain_http: true, ca: x}":             "cannot be combined",
		registries + "a.test: {upstream: harbor.test/hub}":           "upstream: want a URL",
		registries + "a.test: {upstream: 'https://u:hunter2@b/hub'}": "without a password",
	} {
		_, err := config.Load(sources(t, file))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s\ngot %v, want %q", file, err, want)
		}
	}
	src := sources(t, "")
	src.Environ = append(src.Environ, "TAPESTRY_MIRROR_REGISTRIES=reg.test")
	if _, err := config.Load(src); err == nil || !strings.Contains(err.Error(), "only in the config file") {
		t.Errorf("got %v", err)
	}
}
