package termui

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/control"
)

func TestBarShowsRateAndRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		b := &Bar{to: &out}
		for second := range 4 {
			b.show(control.Progress{Stage: "fetching", Done: int64(second) * 1e9, Total: 10e9, Bytes: true})
			if out.Len() > 0 != (second >= 1) {
				t.Errorf("after %d s: %q", second, out.String())
			}
			time.Sleep(time.Second) // bubble: the test runs in virtual time
		}
		for _, want := range []string{"fetching", "30%", "3.0/10 GB", "1.0 GB/s", "[3s:7s]"} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("no %q in %q", want, out.String())
			}
		}
		for line := range strings.SplitSeq(out.String(), "\r") {
			if n := len([]rune(line)); n > 80 {
				t.Errorf("%d columns: %q", n, line)
			}
		}
	})
}
