package cmdline

import (
	"testing"

	"github.com/spf13/pflag"
)

func TestLenientFlags(t *testing.T) {
	for _, c := range []struct{ flag, text, want string }{ // want is "" if the text is invalid
		{"int", "0100", "100"}, {"int", "600_000", "600000"}, {"int", "0x10", ""}, {"int", "1.5", ""},
		{"float", "010", "10"}, {"float", "0,5", ""},
		{"duration", "1d12h", "36h0m0s"}, {"duration", "soon", ""},
		{"bool", "Yes", "true"}, {"bool", "off", "false"}, {"bool", "maybe", ""},
	} {
		flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
		flags.Int("int", 0, "")
		flags.Float64("float", 0, "")
		flags.Duration("duration", 0, "")
		flags.Bool("bool", false, "")
		LenientFlags(flags)
		err := flags.Set(c.flag, c.text)
		got := flags.Lookup(c.flag).Value.String()
		if (err != nil) != (c.want == "") || (err == nil && got != c.want) {
			t.Errorf("--%s %s = %s, %v; want %q", c.flag, c.text, got, err, c.want)
		}
	}
}
