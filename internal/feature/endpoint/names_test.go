package endpoint_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestCanonicalName(t *testing.T) {
	longest := strings.Repeat("x", 253)
	for name, want := range map[string]string{"azAZ09._-": "azaz09._-", longest: longest, longest + "x": "", "": ""} {
		if got, err := endpoint.CanonicalName(name); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v; want %q", name, got, err, want)
		}
	}
	for _, c := range "`{@[/: \né" { // These begin with the neighbors of the valid ranges.
		if got, err := endpoint.CanonicalName("a" + string(c)); err == nil {
			t.Errorf("%q is valid", got)
		}
	}
}

func TestEncodedNamesFillButDoNotExceedAMessage(t *testing.T) {
	first := strings.Repeat("a", wire.MaxPayload-3)
	if b := endpoint.EncodeNames([]string{first, "b"}); len(b) != wire.MaxPayload {
		t.Errorf("names that just fit: %d bytes", len(b))
	}
	if b := endpoint.EncodeNames([]string{first, "bb", "c"}); string(b) != first+"\n" {
		t.Errorf("names that do not fit: %d bytes", len(b))
	}
}

func TestMergedNamesAreValidSortedAndDistinct(t *testing.T) {
	b, err := endpoint.MergeNames([]byte("web\nnot valid\nDB"), []byte("cache\ndb\n"))
	if err != nil || string(b) != "cache\ndb\nweb\n" || !slices.Equal(endpoint.DecodeNames(b), []string{"cache", "db", "web"}) {
		t.Errorf("%q, %v", b, err)
	}
}
