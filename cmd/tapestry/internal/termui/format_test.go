package termui

import "testing"

func TestFormatUnits(t *testing.T) {
	for got, want := range map[string]string{
		Millis(0.1234):   "123µs",
		Millis(1.23456):  "1.23ms",
		Millis(123.456):  "123ms",
		Millis(1234.56):  "1.235s",
		Size(12):         "12 B",
		Size(1536):       "1.5 KiB",
		Size(3 << 30):    "3.0 GiB",
		Count(1, "file"): "1 file",
		Count(0, "file"): "0 files",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
