package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

const (
	onePeer = "12D3KooWSzD8u284yCwwX4XjtRnUQQFvFRtDC2DrRxeDmjS3Rnvw"
	swarm   = "/key/swarm/psk/1.0.0/\n/base16/\n0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\n"
)

func TestSecretFileEncodings(t *testing.T) {
	utf16 := func(text string) string {
		encoded, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}
	path := filepath.Join(t.TempDir(), "file")
	save := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	windows := strings.NewReplacer("\n", "\r\n")
	for name, form := range map[string]func(string) string{
		"plain": func(s string) string { return s }, "windows": func(s string) string { return "\uFEFF" + windows.Replace(s) },
		"utf-16": func(s string) string { return utf16(windows.Replace(s)) }, "old mac": func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"trailing spaces": func(s string) string { return strings.ReplaceAll(s, "\n", "  \n") },
	} {
		save(form("# ours\n\"" + onePeer + "\"\n/ip4/192.0.2.1/tcp/4160/p2p/" + onePeer + "\n"))
		if peers, err := readPeers(path); err != nil || len(peers) != 1 {
			t.Errorf("%s: allow file: %v, %v", name, peers, err)
		}
		save(form("\"s3cret\"\n"))
		if token, err := readToken(path); err != nil || token != "s3cret" {
			t.Errorf("%s: token: %q, %v", name, token, err)
		}
		save(form(swarm))
		if key, err := readSwarmKey(path); err != nil || len(key) != 32 || key[1] != 0x23 {
			t.Errorf("%s: swarm key: %x, %v", name, key, err)
		}
	}
	save("/key/swarm/psk/1.0.0/\n/bin/\n" + strings.Repeat("\r\n", 16))
	if key, err := readSwarmKey(path); err != nil || key[0] != '\r' || key[1] != '\n' {
		t.Errorf("a binary key: %x, %v", key, err)
	}
}
