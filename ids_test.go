package tapestry_test

import (
	"crypto/md5"
	"crypto/sha256"
	"crypto/sha512"
	"fmt"
	"strings"
	"testing"

	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
)

const (
	someCID = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi"
	someOld = "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG"
	someID  = "00112233445566778899aabbccddeeff00112233"
)

func TestParseGUIDAcceptsPastedForms(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		" " + someID + "\n": someID, "0x" + someID: someID, `"` + someID + `"`: someID, strings.ToUpper(someID): someID,
		"/ipfs/" + someCID: someCID, "ipfs://" + someCID: someCID, "ipfs://" + someCID + "/": someCID, "'" + someCID + "',": someCID,
		strings.ToUpper(someCID): someCID, "B" + someCID[1:]: someCID, "\uFEFF" + someCID + "\u00A0": someCID,
		someCID + " recursive": someCID, someOld + " indirect": someOld, someOld + " recursive my pin": someOld,
		"https://ipfs.io/ipfs/" + someOld + "?filename=a.txt": someOld, "https://" + someCID + ".ipfs.dweb.link/": someCID,
		"0x12209d6c2be50f706953479ab9df2ce3edca90b68053c00b3004b7f0accbe1e8eedf": someOld,
	} {
		g, err := tapestry.ParseGUID(text)
		if plain, _ := tapestry.ParseGUID(want); err != nil || g != plain {
			t.Errorf("%q is %v, %v; want %v", text, g, err, plain)
		}
	}
}

func TestParseGUIDAcceptsShortestDigest(t *testing.T) {
	t.Parallel()
	if _, err := tapestry.ParseGUID("0008" + someID[:16]); err != nil {
		t.Error(err)
	}
}

func TestParseGUIDRejectsInvalidText(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"", " ", "11", "0000", "nothing", "/ipfs/", "/ipfs/" + someCID + "/readme", "ipfs://" + someCID + "/readme", "https://example.com/" + someCID,
		someCID + " " + someOld, someID[1:], "/ipns/" + someCID, "315e816b", "1202abcd", "0007" + someID[:14],
	} {
		if g, err := tapestry.ParseGUID(text); err == nil {
			t.Errorf("%q is %v", text, g)
		}
	}
}

// ParseGUID takes 64 hex digits as a SHA-256, and rejects other bare digests, although about 1 in
// 256 of them is also a well-formed multihash.
func TestParseGUIDOfBareDigests(t *testing.T) {
	t.Parallel()
	for i := range 20_000 {
		b := fmt.Append(nil, i)
		digest := sha256.Sum256(b)
		for _, sum := range []string{fmt.Sprintf("%x", digest), fmt.Sprintf("%X", digest)} {
			if g, err := tapestry.ParseGUID(sum); err != nil || g.String() != fmt.Sprintf("%x", digest[:20]) {
				t.Fatalf("%s: %v, %v", sum, g, err)
			}
		}
		for _, sum := range []string{fmt.Sprintf("%x", sha512.Sum512(b)), fmt.Sprintf("%x", md5.Sum(b))} {
			if _, err := tapestry.ParseGUID(sum); err == nil || !strings.Contains(err.Error(), "does not say of which kind") {
				t.Fatalf("%s: %v", sum, err)
			}
		}
	}
}

func TestGUIDConstructorsAgree(t *testing.T) {
	t.Parallel()
	data := []byte("some content")
	sum, err := multihash.Sum(data, multihash.SHA2_256, -1)
	if err != nil {
		t.Fatal(err)
	}
	g, err := tapestry.GUIDFromReader(strings.NewReader(string(data)))
	if err != nil || g != tapestry.GUIDFromBytes(data) {
		t.Errorf("%s from a reader, %s from bytes, %v", g, tapestry.GUIDFromBytes(data), err)
	}
	if tapestry.GUIDFromMultihash(sum) != tapestry.GUIDFromBytes(sum) {
		t.Error("the GUID of a multihash differs from the GUID of its bytes")
	}
	if back, err := tapestry.ParseID(g.String()); err != nil || back != g {
		t.Errorf("%s parses as %s, %v", g, back, err)
	}
}
