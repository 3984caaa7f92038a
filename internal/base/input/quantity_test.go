package input_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

func TestNumbersMustBeDecimal(t *testing.T) {
	for text, want := range map[string]string{"120": "120", "0120": "120", "-007": "-7", "+5": "5", "000": "0", "-0": "0", "500_000": "500000", " 9 ": "9"} {
		if got, err := input.Integer(text); err != nil || got != want {
			t.Errorf("%q: %q, %v, want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"", "120.9", "120.0", "0x10", "1e3", "0o17", "500,000", "1 000", "_1", "many", "0b1"} {
		if got, err := input.Integer(text); err == nil {
			t.Errorf("%q is %s", text, got)
		}
	}
	for text, want := range map[string]float64{"0.5": 0.5, "010": 10, "1e+06": 1e6} {
		if got, err := input.Float(text); err != nil || got != want {
			t.Errorf("%q: %g, %v, want %g", text, got, err, want)
		}
	}
	for _, text := range []string{"", "0,5", "0x10", "NaN", "inf", "1_0"} {
		if got, err := input.Float(text); err == nil {
			t.Errorf("%q is %g", text, got)
		}
	}
}

func TestDurationAcceptsDays(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"1d": day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "-1d1h": -25 * time.Hour, "30 s": 30 * time.Second, "0": 0, "1h30m": 90 * time.Minute, "100ms": 100 * time.Millisecond,
	} {
		if got, err := input.Duration(text); err != nil || got != want {
			t.Errorf("%q: %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "1", "soon", "1D", "1d-1h", "99999999d", "1d2d"} {
		if got, err := input.Duration(text); err == nil {
			t.Errorf("%q is %v", text, got)
		}
	}
}

func TestSize(t *testing.T) {
	for text, want := range map[string]string{
		"0": "0", "1_000": "1000", "20GiB": "21474836480", "1.5 kib": "1536", "512Mi": "536870912", "500MB": "500000000", "2k": "2000", "7B": "7",
		"": "", "GiB": "", "-1GiB": "", "1iB": "", "5 apples": "", "9999PiB": "",
	} {
		if got, err := input.Size(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}
