package cmdline

import (
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// lenientValue wraps a flag value to accept common notations that Go's parsers reject or misread.
type lenientValue struct {
	pflag.Value
	normalize func(text string) (string, error) // rewrites the text in a form that Value parses
}

// Set implements pflag.Value.
func (w lenientValue) Set(text string) error {
	text, err := w.normalize(text)
	if err != nil {
		return err
	}
	return w.Value.Set(text)
}

// LenientCommand applies LenientFlags to the flags of cmd and all its subcommands.
func LenientCommand(cmd *cobra.Command) {
	LenientFlags(cmd.Flags())
	LenientFlags(cmd.PersistentFlags())
	for _, sub := range cmd.Commands() {
		LenientCommand(sub)
	}
}

// LenientFlags makes integer flags decimal even with leading zeros, lets sizes have units and
// durations days, and lets booleans be yes, no, on or off. It is idempotent.
func LenientFlags(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if _, done := f.Value.(lenientValue); done {
			return
		}
		switch f.Value.Type() {
		case "int", "int64", "uint64":
			normalize := input.Integer
			if strings.HasSuffix(f.Name, "-bytes") || strings.HasSuffix(f.Name, "-memory") || strings.HasSuffix(f.Name, "load-rate") {
				normalize = input.Size
			}
			if f.Value.Type() == "int" {
				normalize = withinInt(normalize)
			}
			f.Value = lenientValue{f.Value, normalize}
		case "float64":
			f.Value = lenientValue{f.Value, fraction}
		case "duration":
			f.Value = lenientValue{f.Value, duration}
			if f.DefValue == "0s" {
				f.DefValue = "0" // pflag omits a default of "0" from the help, but not "0s"
			}
		case "bool":
			f.Value = lenientValue{f.Value, boolean}
		}
	})
}

// withinInt makes normalize reject what an int cannot hold. On 32 bits, pflag would truncate it.
func withinInt(normalize func(string) (string, error)) func(string) (string, error) {
	return func(text string) (string, error) {
		digits, err := normalize(text)
		if err == nil {
			_, err = input.Signed(digits, strconv.IntSize)
		}
		return digits, err
	}
}

func fraction(text string) (string, error) {
	v, err := input.Float(text)
	return strconv.FormatFloat(v, 'g', -1, 64), err
}

func duration(text string) (string, error) {
	d, err := input.Duration(text)
	return d.String(), err
}

func boolean(text string) (string, error) {
	b, err := input.Bool(text)
	return strconv.FormatBool(b), err
}
