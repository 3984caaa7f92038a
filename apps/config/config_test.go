package config_test

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/tapestry-dolr/tapestry/apps/config"
)

// sources returns config sources whose config file contains file.
func sources(t *testing.T, file string) config.Sources {
	t.Helper()
	state := t.TempDir()
	if file != "" {
		if err := os.WriteFile(filepath.Join(state, config.FileName), []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return config.Sources{Home: "/home/me", Environ: []string{"TAPESTRY_STATE=" + state}, Flags: map[string]any{}}
}

// Addresses of two seeds.
const (
	seedA = "/ip4/127.0.0.1/tcp/1/p2p/12D3KooWSzD8u284yCwwX4XjtRnUQQFvFRtDC2DrRxeDmjS3Rnvw"
	seedB = "/ip4/127.0.0.1/tcp/2/p2p/12D3KooWSzD8u284yCwwX4XjtRnUQQFvFRtDC2DrRxeDmjS3Rnvw"
)

func TestLoadPrecedence(t *testing.T) {
	src := sources(t, "network: file\nzone: file\nmax_links: 70\nlisten: [/ip4/127.0.0.1/tcp/1]\nleave_timeout: 3s\n")
	src.Environ = append(src.Environ, "TAPESTRY_ZONE=env", "TAPESTRY_MAX_LINKS=80", "TAPESTRY_SEED="+seedA+","+seedB, "OTHER=1")
	src.Flags["max_links"] = 90
	c, err := config.Load(src)
	if err != nil {
		t.Fatal(err)
	}
	if c.Network != "file" || c.Zone != "env" || c.MaxLinks != 90 || c.LeaveTimeout != 3*time.Second {
		t.Errorf("got %+v", c)
	}
	if strings.Join(c.Seed, " ") != seedA+" "+seedB || strings.Join(c.Listen, " ") != "/ip4/127.0.0.1/tcp/1" {
		t.Errorf("lists: seed %v, listen %v", c.Seed, c.Listen)
	}
	if c.JoinTimeout != 0 || c.LogLevel != "info" {
		t.Errorf("defaults: %+v", c)
	}
}

// libp2p does not support private networks over QUIC, so a swarm key changes the default to TCP.
func TestSwarmKeyListensOnTCPOnly(t *testing.T) {
	c, err := config.Load(sources(t, "swarm_key_file: key\n"))
	if err != nil || strings.Join(c.Listen, " ") != "/ip4/0.0.0.0/tcp/4160 /ip6/::/tcp/4160" {
		t.Errorf("listens on %v, %v", c.Listen, err)
	}
	if c, err = config.Load(sources(t, "")); err != nil || len(c.Listen) != 4 {
		t.Errorf("without a swarm key: listens on %v, %v", c.Listen, err)
	}
	const quic = "/ip4/0.0.0.0/udp/4160/quic-v1"
	_, err = config.Load(sources(t, "swarm_key_file: key\nlisten: ["+quic+"]\n"))
	if err == nil || !strings.Contains(err.Error(), quic+": a network with a swarm key works over TCP only") {
		t.Errorf("with a QUIC address: %v", err)
	}
}

func TestFileValuesAreVerbatim(t *testing.T) {
	for text, want := range map[string][2]string{ // want is {Network, FormerNetwork}
		"0123": {"0123", "83"}, "1.10": {"1.10", "1.1"}, "true": {"true", "1"}, "1e3": {"1e3", "1000"}, "0x1F": {"0x1F", "31"},
		"2024-01-02": {"2024-01-02"}, "yes": {"yes"}, `"0123"`: {"0123"}, "'true'": {"true"}, "null": {"null"}, "no # not yet": {"no"},
		"“prod”": {"prod", "“prod”"}, "prod\u00A0": {"prod"}, "": {"default"},
	} {
		c, err := config.Load(sources(t, "network: "+text+"\nzone: "+text+"\n"))
		if want[0] == "default" {
			want[0] = c.Zone + "default"
		} else if c.Zone != want[0] {
			t.Errorf("%s: zone %q", text, c.Zone)
		}
		if err != nil || c.Network != want[0] || c.FormerNetwork != want[1] {
			t.Errorf("%s: %q, formerly %q, %v; want %q", text, c.Network, c.FormerNetwork, err, want)
		}
	}
	src := sources(t, "network: 0123\n")
	src.Environ = append(src.Environ, "TAPESTRY_NETWORK=0456")
	if c, err := config.Load(src); err != nil || c.Network != "0456" || c.FormerNetwork != "" {
		t.Errorf("a variable: %q, formerly %q, %v", c.Network, c.FormerNetwork, err)
	}
}

func TestNumbersAreDecimal(t *testing.T) {
	src := sources(t, "max_links: 0120\nmax_pointers: 600_000\nhttp_rate: 010\njoin_timeout: 1d\n")
	src.Environ = append(src.Environ, "TAPESTRY_MAX_SERVER_POINTERS=0777")
	c, err := config.Load(src)
	if err != nil || c.MaxLinks != 120 || c.MaxPointers != 600_000 || c.HTTPRate != 10 || c.JoinTimeout != 24*time.Hour || c.MaxServerPointers != 777 {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestFileEncodings(t *testing.T) {
	const text = "# Büro\nnetwork: prod\nMax-Links: 70\nseed:\nlisten:\n  - /ip4/127.0.0.1/tcp/1\n"
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"plain": text, "mark": "\uFEFF" + text, "windows": strings.ReplaceAll(text, "\n", "\r\n"), "old mac": strings.ReplaceAll(text, "\n", "\r"),
		"utf-16": utf16, "comment in a code page": strings.ReplaceAll(text, "ü", "\xFC"), "no-break space": strings.ReplaceAll(text, ": ", ":\u00A0"),
		"empty documents": "---\n" + text + "---\n",
	} {
		c, err := config.Load(sources(t, text))
		if err != nil || c.Network != "prod" || c.MaxLinks != 70 || !slices.Equal(c.Listen, []string{"/ip4/127.0.0.1/tcp/1"}) {
			t.Errorf("%s: %+v, %v", name, c, err)
		}
	}
}

func TestTildeExpansion(t *testing.T) {
	home := t.TempDir()
	src := config.Sources{Home: home, Environ: []string{`TAPESTRY_STATE="~/state"`}, Flags: map[string]any{"seed_file": "~/seeds"}}
	if err := os.MkdirAll(filepath.Join(home, "state"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(home, "state", config.FileName), []byte("allow_file: ~/allow\nsocket: /run/~x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(src)
	if err != nil || c.State != home+"/state" || c.SeedFile != home+"/seeds" || c.AllowFile != home+"/allow" || c.Socket != "/run/~x" {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestUnknownKeyErrorNamesSource(t *testing.T) {
	file := sources(t, "max_link: 70\n")
	variable := sources(t, "")
	variable.Environ = append(variable.Environ, "TAPESTRY_NETWRK=x")
	nested := sources(t, "network:\n  name: x\n")
	for name, test := range map[string]struct {
		src  config.Sources
		want []string
	}{
		"file":     {file, []string{`"max_link"`, config.FileName}},
		"variable": {variable, []string{"netwrk", "TAPESTRY_"}},
		"nested":   {nested, []string{"network.name", config.FileName}},
	} {
		_, err := config.Load(test.src)
		for _, w := range test.want {
			if err == nil || !strings.Contains(err.Error(), w) {
				t.Errorf("%s: error %v does not name %s", name, err, w)
			}
		}
	}
}

// If a namespace has a service named tapestry, Kubernetes sets TAPESTRY_* variables in all its
// containers.
func TestKubernetesServiceLinksAreIgnored(t *testing.T) {
	src := sources(t, "")
	src.Environ = append(src.Environ,
		"TAPESTRY_SERVICE_HOST=10.0.0.7", "TAPESTRY_SERVICE_PORT=8190", "TAPESTRY_SERVICE_PORT_HTTP=8190", "TAPESTRY_PORT=tcp://10.0.0.7:8190",
		"TAPESTRY_PORT_8190_TCP=tcp://10.0.0.7:8190", "TAPESTRY_PORT_8190_TCP_PROTO=tcp", "TAPESTRY_PORT_8190_TCP_PORT=8190",
		"TAPESTRY_PORT_8190_TCP_ADDR=10.0.0.7", "TAPESTRY_ZONE=eu")
	if c, err := config.Load(src); err != nil || c.Zone != "eu" {
		t.Errorf("zone %q, error %v", c.Zone, err)
	}
	src.Environ = append(src.Environ, "TAPESTRY_PORT=4160")
	if _, err := config.Load(src); err == nil || !strings.Contains(err.Error(), `"port"`) {
		t.Errorf("TAPESTRY_PORT set by the user: %v", err)
	}
}

func TestInvalidValueErrorNamesSetting(t *testing.T) {
	for line, want := range map[string]string{
		"max_links: many":            "max_links",
		"leave_timeout: 1":           "leave_timeout",
		"leave_timeout: 0s":          "leave_timeout",
		"leave_delay: 5":             "leave_delay",
		"join_timeout: soon":         "join_timeout",
		"log_level: loud":            "log_level",
		"listen: []":                 "listen",
		"network: [":                 config.FileName,
		"listen: [here]":             "listen",
		"seed: [/ip4/1.2.3.4/udp/1]": "seed",
		"max_links: 120.9":           `max_links: "120.9" is not an integer`,
		"max_links: 0x50":            "max_links",
		"http_rate: 0,5":             "http_rate",
		"network: a\n---\nzone: b":   config.FileName + ":3: a second document",
		"network: a\nnetwork: b":     config.FileName + ":2: duplicate key network, first set in line 1",
		"max_links=70":               config.FileName + ":1: want keys and values",
		"network: [a, b]":            "network: want one value",
		"zone: M\xFCnchen":           config.FileName + ":1: zone: \"M\uFFFDnchen\" has characters that are not UTF-8",
	} {
		_, err := config.Load(sources(t, line+"\n"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v does not name %s", line, err, want)
		}
	}
}

func TestExplicitFileMustExist(t *testing.T) {
	src := sources(t, "")
	if _, err := config.Load(src); err != nil {
		t.Errorf("no file, none named: %v", err)
	}
	src.Flags["config"] = filepath.Join(t.TempDir(), "none.yaml")
	if _, err := config.Load(src); err == nil || !strings.Contains(err.Error(), "none.yaml") {
		t.Errorf("no file, one named: %v", err)
	}
	byName := filepath.Join(t.TempDir(), "mine.yaml")
	if err := os.WriteFile(byName, []byte("zone: here\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	src.Flags["config"] = byName
	if c, err := config.Load(src); err != nil || c.Zone != "here" {
		t.Errorf("file by flag: %+v, %v", c, err)
	}
}

func TestStateDefaultsToDataHome(t *testing.T) {
	c, err := config.Load(config.Sources{Home: "/home/me"})
	if err != nil || filepath.ToSlash(c.State) != "/home/me/.local/share/tapestry" || c.ControlSocket() != filepath.Join(c.State, "control.sock") {
		t.Errorf("%+v, %v", c, err)
	}
	c, err = config.Load(config.Sources{Home: "/home/me", Environ: []string{"XDG_DATA_HOME=/data"}})
	if err != nil || filepath.ToSlash(c.State) != "/data/tapestry" {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestDefaultsCoverEverySetting(t *testing.T) {
	src := config.Sources{Home: "/home/me", Flags: map[string]any{}}
	c, err := config.Load(src)
	if err != nil {
		t.Fatal(err)
	}
	v := reflect.ValueOf(c)
	mayBeEmpty := []string{
		"Mirror", "MirrorOrigin", "MirrorShare", "Operator", "CertificateFile", "RevokedFile", "IPFS", "IPFSAuthFile", "Socket", "JoinTimeout", "Health", "Seed", "SeedFile", "Zone", "HTTP", "HTTPTokenFile", "HTTPGuests", "Admin", "AllowFile", "SwarmKeyFile", "FormerNetwork",
		"fileKeys", "UnknownVariables", "Private", "Join", "JoinFile", "SecretFile", "SecretOptional", "MaxUploadRate", "MaxDownloadRate",
		"MaxPointerMemory", "MaxPointers", "MaxServerPointers", "MaxPointerBytes", "MaxPublished",
		"MirrorOutageTrust", "MirrorOffline", "MirrorCredentials", "MirrorRegistries", "Proxy", "Stores", "setKeys",
	}
	for i := range v.NumField() {
		name := v.Type().Field(i).Name
		if v.Field(i).IsZero() && !slices.Contains(mayBeEmpty, name) {
			t.Errorf("%s has no default", name)
		}
	}
}

func TestShortFormsInFile(t *testing.T) {
	c, err := config.Load(sources(t, "listen: :4161\nseed:\n  - [::1]:4162 # local\n  - node1\nmirror_max_bytes: 2GiB\nprivate: yes\n"))
	if err != nil || len(c.Listen) != 4 || c.Listen[1] != "/ip4/0.0.0.0/tcp/4161" || !slices.Equal(c.Seed, []string{"[::1]:4162", "node1"}) ||
		c.MirrorMaxBytes != 2<<30 || !c.Private {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestNoDefaultStateWithoutHome(t *testing.T) {
	if c, err := config.Load(config.Sources{}); err != nil || c.State != "" {
		t.Errorf("state %q, %v", c.State, err)
	}
}

func TestQuotedOptions(t *testing.T) {
	for entry, zone := range map[string]string{ // no zone: an error
		`web=1 local-only="eu"`: "eu", `web="1" local-only='eu west' grace="1s"`: "eu west", `web=1 local-only=“a,b”`: "a,b",
		`web=1 local-only=d'or`: "d'or", `web=1 local-only="eu`: "", `web=1 local-only=""`: "", `web=1 local-only="eu grace=1s"`: "",
	} {
		variable := sources(t, "")
		variable.Environ = append(variable.Environ, "TAPESTRY_CONNECT="+entry)
		for _, src := range []config.Sources{variable, sources(t, "connect:\n- "+entry+" # comment")} {
			c, err := config.Load(src)
			_, specs, _ := c.Services()
			if (err != nil) != (zone == "") || (err == nil && specs[0].LocalOnly != zone) {
				t.Errorf("%s: %+v, %v; want the zone %q", entry, specs, err, zone)
			}
		}
	}
}

func TestBarePortIsLoopback(t *testing.T) {
	for text, want := range map[string]string{
		"0": "", "1": "127.0.0.1:1", "65535": "127.0.0.1:65535", "localhost:80": "localhost:80", "65536": "", "-1": "",
	} {
		for _, key := range []string{"mirror", "http", "admin", "health"} {
			c, err := config.Load(sources(t, key+": "+text))
			if want == "" {
				if err == nil || !strings.HasPrefix(err.Error(), key) {
					t.Errorf("%s: %s: error %v", key, text, err)
				}
			} else if got := c.Mirror + c.HTTP + c.Admin + c.Health; err != nil || got != want {
				t.Errorf("%s: %s: got %q, %v", key, text, got, err)
			}
		}
	}
}

func TestModeMemberIsServer(t *testing.T) {
	if c, err := config.Load(sources(t, "mode: member")); err != nil || c.Mode != "server" {
		t.Errorf("mode %q, %v", c.Mode, err)
	}
}
