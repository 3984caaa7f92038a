package stores

import (
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestSpecsAreValidated(t *testing.T) {
	ofLength := func(n int) string { return "http://h/" + strings.Repeat("x", n-len("http://h/")) }
	for _, url := range []string{"http://h", "https://[2001:db8::1]:8/a%20b/{hash}?x={hash}", "HTTP://h/", ofLength(wire.MaxStoreURL)} {
		if err := (Spec{URL: url, Check: url}).Validate("a"); err != nil {
			t.Errorf("%q: %v", url, err)
		}
	}
	for _, url := range []string{
		"h:80", "ftp://h/", "javascript:alert(1)", "http:///path", "http://user:hunter2@h/", "http://hunter2@h/", "http://{hash}.h/", "http://h/{sum}", "http://h/{hash}{hash}{hash}",
		"http://0.0.0.0/", "http://[::]/", "http://h/a b", "http://h/\x1b[2J", "http://h/<b>", "http://h/\n", "http://h/#x", "http://h/é", ofLength(wire.MaxStoreURL + 1),
	} {
		for _, spec := range []Spec{{URL: url}, {URL: "http://h", Check: url}} {
			if err := spec.Validate("a"); err == nil || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%+v: %v", spec, err)
			}
		}
	}
	for name, valid := range map[string]bool{"": false, "a": true, "..": false, "a/b": false, strings.Repeat("a", 64): true, strings.Repeat("a", 65): false} {
		if err := (Spec{URL: "http://h"}).Validate(name); (err == nil) != valid {
			t.Errorf("name %q: %v", name, err)
		}
	}
	if err := (Spec{URL: "http://h", App: queryApp}).Validate("a"); err == nil {
		t.Error("a reserved application is valid")
	}
}

func TestLocator(t *testing.T) {
	sum := strings.Repeat("ab", 32)
	for _, c := range []struct{ url, object, want string }{
		{"http://h/{hash}.bin", "sha256:" + strings.ToUpper(sum), "http://h/" + sum + ".bin"},
		{"http://h", sum, "http://h/" + sum},
		{"http://h/ipfs/?format=raw", "bafy", "http://h/ipfs/bafy?format=raw"},
		{"http://h/{hash}", "a/b?c\r\n#d", "http://h/a%2Fb%3Fc%0D%0A%23d"},
	} {
		if got := Locator(c.url, c.object); got != c.want {
			t.Errorf("Locator(%q, %q) = %q, want %q", c.url, c.object, got, c.want)
		}
	}
}

func TestOnlyAuthenticRepliesAreAccepted(t *testing.T) {
	server, request := p2ptest.Key(1, 0), []byte("request")
	public, err := crypto.MarshalPublicKey(server.GetPublic())
	if err != nil {
		t.Fatal(err)
	}
	reply := func(key crypto.PrivKey, request []byte, url string, holders ...uint64) []byte {
		list := wire.Pack(&wire.StoreList{Urls: []string{url}, Holders: holders})
		signature, err := key.Sign(signedText(request, list))
		if err != nil {
			t.Fatal(err)
		}
		return wire.Pack(&wire.StoreReply{List: list, Signature: signature})
	}
	l, err := openReply(public, request, reply(server, request, "http://h", ^uint64(0)), 1)
	if err != nil || !slices.Equal(holdingAt(l, 0).URLs, []string{"http://h"}) {
		t.Fatalf("%v, %v", l, err)
	}
	for name, forged := range map[string][]byte{
		"empty":         nil,
		"another key":   reply(p2ptest.Key(1, 1), request, "http://h", 2),
		"replayed":      reply(server, []byte("earlier"), "http://h", 2),
		"invalid URL":   reply(server, request, "file:///etc/passwd", 2),
		"no answer":     reply(server, request, "http://h"),
		"extra answers": reply(server, request, "http://h", 2, 2),
	} {
		if _, err := openReply(public, request, forged, 1); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
