package bootstrap

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadFileReportsInvalidLines(t *testing.T) {
	path := filepath.Join(t.TempDir(), "seeds")
	text := "# ours\n\n/ip4/192.0.2.1/udp/1/quic-v1/p2p/" + id(t, 1) + " # the first\r\nnon sense\n/dnsaddr/boot.example\n/ip4/192.0.2.1/tcp/1\n/p2p/" + id(t, 1)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	all, err := ReadFile(path)
	if len(all) != 3 || err == nil {
		t.Fatalf("%v, %v", all, err)
	}
	for _, want := range []string{path + ":4: ", path + ":7: ", "want an address"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not contain %q", err, want)
		}
	}
	if _, err := ReadFile(path + "none"); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}

func TestReadFileAcceptsWindowsFormat(t *testing.T) {
	path, one, two := filepath.Join(t.TempDir(), "seeds"), "/ip4/192.0.2.1/tcp/1/p2p/"+id(t, 1), "/dnsaddr/boot.example"
	if err := os.WriteFile(path, []byte("\uFEFF\""+one+"\"\r\n"+two+";;\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if all, err := ReadFile(path); err != nil || len(all) != 2 || all[0].Peer.String() != one || all[1].Peer.String() != two {
		t.Errorf("%v, %v", all, err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add("/dnsaddr/boot.example")
	f.Add("/ip4/192.0.2.1/tcp/1/p2p/12D3KooWQJ6bVEwEFiwCYBCPUbxWAU2eCSKxzCECfJwXbRGrpPsj")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse(text)
		a := s.Peer
		if err != nil || a == nil {
			return
		}
		if again, err := Parse(a.String()); err != nil || !again.Peer.Equal(a) {
			t.Errorf("%q parses as %v, but its string form as %v: %v", text, a, again, err)
		}
	})
}
