package input_test

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

func TestJSONRejectsDuplicateKeysAndTrailingData(t *testing.T) {
	for text, want := range map[string]string{
		`{"a": 1, "b": [{"a": 2}, {"a": 3}]}`:      "",
		"\uFEFF{\"a\": 1}\r\n":                     "",
		`{"a": 1, "a": 2}`:                         `duplicate key "a"`,
		`{"a": 1, "A": 2}`:                         `duplicate key "A"`,
		`{"a": 1, "b": [{"c": {"d": 1, "d": 1}}]}`: `duplicate key "d"`,
		`{"a": 1} {"a": 2}`:                        "unexpected data after the JSON value",
		`{"a": 1}x`:                                "unexpected data after the JSON value",
		`{"a": 1, "c": 2}`:                         "unknown field",
		`{"a": 1`:                                  "unexpected EOF",
		"":                                         "EOF",
	} {
		var q struct{ A, B any }
		err := input.JSON(strings.NewReader(text), &q, true)
		if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
