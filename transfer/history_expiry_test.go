package transfer

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestHistoryExpiresUnusedSources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h History
		h.Ban("old")
		time.Sleep(banTime)
		for _, want := range [][]string{{"old", "new"}, {"new"}} {
			h.Failed("new")
			if got := h.sources.Keys(); !slices.Equal(got, want) {
				t.Errorf("sources %v, want %v", got, want)
			}
			time.Sleep(time.Second)
		}
	})
}
