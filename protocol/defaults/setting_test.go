package defaults_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
)

type config struct {
	count int
	span  time.Duration
}

func (c *config) settings() []defaults.Setting {
	return []defaults.Setting{defaults.Of("Count", &c.count, 3), defaults.Of("Span", &c.span, time.Second)}
}

// Fill changes only the fields that are zero.
func TestFill(t *testing.T) {
	for given, want := range map[config]config{
		{}:                      {3, time.Second},
		{count: 5}:              {5, time.Second},
		{span: time.Minute}:     {3, time.Minute},
		{-1, -time.Millisecond}: {-1, -time.Millisecond},
	} {
		c := given
		defaults.Fill(c.settings())
		if c != want {
			t.Errorf("%+v becomes %+v, want %+v", given, c, want)
		}
	}
}

// Check reports the name and value of the first invalid field.
func TestCheck(t *testing.T) {
	for c, want := range map[config]string{
		{1, 1}:                "",
		{0, -1}:               "pkg: Count is 0, must be positive",
		{-2, 1}:               "pkg: Count is -2, must be positive",
		{1, -2 * time.Second}: "pkg: Span is -2s, must be positive",
		{1, 0}:                "pkg: Span is 0s, must be positive",
	} {
		got := ""
		if err := defaults.Check("pkg", c.settings()); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%+v: %q, want %q", c, got, want)
		}
	}
}
