package control_test

import (
	"encoding/json"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

// Two names that differ only in invalid UTF-8 bytes remain distinct in JSON.
func TestJSONKeepsNonUTF8Names(t *testing.T) {
	ostest.SkipOnWindows(t, "names of arbitrary bytes")
	seen := map[string]bool{}
	for path, url := range map[string]string{
		"/tmp/caf\xe9 ?#%": "file:///tmp/caf%E9%20%3F%23%25", "/tmp/caf\xe8 ?#%": "file:///tmp/caf%E8%20%3F%23%25", "/tmp/café": "",
	} {
		sent := control.PublishReply{Placed: []control.Object{{Path: path, Size: 3}}, Failed: []control.Failure{{Path: path, Reason: "open " + path}}}
		b, err := json.Marshal(sent)
		if err != nil || !utf8.Valid(b) || strings.Contains(string(b), `"url"`) != (url != "") || (strings.Count(string(b), `"`+url+`"`) != 2 && url != "") {
			t.Errorf("%q is %s, %v", path, b, err)
		}
		if seen[string(b)] {
			t.Errorf("%q looks like another file: %s", path, b)
		}
		seen[string(b)] = true
		var got control.PublishReply
		if err := json.Unmarshal(b, &got); err != nil || got.Placed[0] != sent.Placed[0] || got.Failed[0].Path != path {
			t.Errorf("%q arrives as %+v, %v", path, got, err)
		}
	}
}

func TestParsePath(t *testing.T) {
	paths := map[string]string{
		"/tmp/a?b": "/tmp/a?b", "file:///tmp/caf%E9": "/tmp/caf\xe9", "file://localhost/tmp/a/": "/tmp/a",
		"file://example.org/a": "", "file:///a?b": "", "file:///a#b": "", "file:///%zz": "", "file://": "",
	}
	if runtime.GOOS == "windows" {
		const unpaired = "C:\\no\\\xed\xa0\x80" // half of a surrogate pair
		paths = map[string]string{"C:/no/a": `C:\no\a`, "file:///C:/no/a%20b": `C:\no\a b`, control.FileURL(unpaired): unpaired}
	}
	for arg, want := range paths {
		if got, err := control.ParsePath(arg); got != want || (err == nil) != (want != "") {
			t.Errorf("%s is %q, %v; want %q", arg, got, err, want)
		}
	}
}
