package cmdline

import (
	"fmt"
	"math"
	"testing"

	"github.com/spf13/pflag"
)

func TestRateFlagsAcceptUnits(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	up, down := flags.Int("max-upload-rate", 0, ""), flags.Int("max-download-rate", 0, "")
	LenientFlags(flags)
	if err := flags.Parse([]string{"--max-upload-rate=1MB", "--max-download-rate=64KiB"}); err != nil || *up != 1e6 || *down != 64<<10 {
		t.Errorf("got %d and %d: %v", *up, *down, err)
	}
}

func TestIntFlagsAreNotTruncated(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	n := flags.Int("max-bytes", 0, "")
	LenientFlags(flags)
	if err := flags.Set("max-bytes", fmt.Sprint(math.MaxInt)); err != nil || *n != math.MaxInt {
		t.Errorf("got %d: %v", *n, err)
	}
	if err := flags.Set("max-bytes", fmt.Sprint(uint(math.MaxInt+1))); err == nil {
		t.Errorf("got %d, want an error", *n)
	}
}
