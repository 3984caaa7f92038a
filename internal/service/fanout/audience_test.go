package fanout

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

func TestAudienceKeepsServersThatMayStillServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id, now := idspace.ID{1}, time.Now()
		recent, old := now.Add(1-audienceTTL), now.Add(-audienceTTL)
		for name, c := range map[string]struct {
			to   *recipient
			want []knownServer
		}{
			"confirmed":         {&recipient{answered: true, seen: old}, []knownServer{{id, now, false}}},
			"withdrawn":         {&recipient{answered: true, gone: true, seen: recent}, nil},
			"no reply":          {&recipient{seen: recent}, []knownServer{{id, recent, true}}},
			"no reply for long": {&recipient{seen: old}, nil},
			"unlisted":          {&recipient{gone: true, seen: recent}, nil},
			"listed as silent":  {&recipient{gone: true, silent: true, seen: recent}, []knownServer{{id, recent, true}}},
		} {
			d := &delivery{servers: map[idspace.ID]*recipient{id: c.to}}
			if got := d.audience().servers; !slices.Equal(got, c.want) {
				t.Errorf("%s: %v, want %v", name, got, c.want)
			}
		}
	})
}

func TestServerIsUnresponsiveUntilItAnswersOrExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s unresponsiveSet
		dead, recovered, later := idspace.ID{1}, idspace.ID{2}, idspace.ID{3}
		s.record(dead, false)
		time.Sleep(unresponsiveTTL - 1)
		s.record(recovered, false)
		s.record(recovered, true)
		if !s.has(dead) || s.has(recovered) {
			t.Errorf("just before the expiry: %v", s.since)
		}
		time.Sleep(time.Nanosecond)
		if s.has(dead) {
			t.Error("the server has not expired")
		}
		if s.record(later, false); len(s.since) != 1 || !s.has(later) {
			t.Errorf("after the expiry: %v", s.since)
		}
	})
}
