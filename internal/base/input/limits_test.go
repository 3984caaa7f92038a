package input_test

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

func TestJSONLimits(t *testing.T) {
	limits := input.JSONLimits{Bytes: 400, Token: 8, Width: 3, Values: 40}
	nested := func(n int) string { return strings.Repeat("[", n) + strings.Repeat("]", n) }
	triple := func(s string) string { return "[" + s + "," + s + "," + s + "]" }
	for _, c := range []struct{ within, beyond, want string }{
		{"1" + strings.Repeat(" ", 399), "1" + strings.Repeat(" ", 400), "too many bytes,"},
		{`{"12345678": "12345678"}`, `{"a": "123456789"}`, "one value"},
		{`[12345678, 12345678]`, `[123456789]`, "one value"},
		{`["\",,,,", "[[[[", []]`, `["\\", 2, [3], 4]`, "one list"},
		{`{"a":1,"b":2,"c":3}`, `{"a":1,"b":2,"c":3,"d":4}`, "one list"},
		{"\xFF\xFE[\x001\x00]\x00", "\xFF\xFE[\x001\x00,\x002\x00,\x003\x00,\x004\x00]\x00", "one list"}, // UTF-16
		{nested(32), nested(33), "nesting"},
		{triple(triple(triple("0"))), triple(triple(triple("{}"))), "empty values"},
	} {
		var v json.RawMessage
		if err := limits.Decode(iotest.OneByteReader(strings.NewReader(c.within)), &v, true); err != nil {
			t.Errorf("%q: %v", c.within, err)
		}
		if err := limits.Decode(strings.NewReader(c.beyond), &v, true); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want %q", c.beyond, err, c.want)
		}
	}
}

func TestCheckIdentifier(t *testing.T) {
	for prefixes, limit := range map[string]int{"zZkKQ1": input.MaxBase58, "bBfm0": input.MaxIdentifier} {
		for _, prefix := range prefixes {
			for _, n := range []int{0, 1, limit, limit + 1} {
				if err := input.CheckIdentifier(strings.Repeat(string(prefix), n)); (err != nil) != (n > limit) {
					t.Errorf("%d times %c: %v", n, prefix, err)
				}
			}
		}
	}
}
