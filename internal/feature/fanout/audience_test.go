package fanout

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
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
			"still handling":    {&recipient{running: now, seen: old}, []knownServer{{id, now, false}}},
			"withdrawn":         {&recipient{answered: true, gone: true, seen: recent}, nil},
			"no reply":          {&recipient{seen: recent}, []knownServer{{id, recent, true}}},
			"no reply for long": {&recipient{seen: old}, nil},
			"unlisted":          {&recipient{gone: true, seen: recent}, nil},
			"listed as silent":  {&recipient{gone: true, silent: true, seen: recent}, []knownServer{{id, recent, true}}},
		} {
			d := &delivery{keptMessage: new(keptMessage), servers: map[idspace.ID]*recipient{id: c.to}}
			if got := d.audience().servers; !slices.Equal(got, c.want) {
				t.Errorf("%s: %v, want %v", name, got, c.want)
			}
		}
	})
}

func TestServerIsUnresponsiveUntilItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dead := unresponsiveSet{lru.MustNew[idspace.ID, time.Time](1)}, idspace.ID{1}
		s.Add(dead, time.Now())
		time.Sleep(unresponsiveTTL - 1)
		if !s.has(dead) || s.has(idspace.ID{2}) {
			t.Errorf("just before the expiry: %v", s.Keys())
		}
		time.Sleep(time.Nanosecond)
		if s.has(dead) {
			t.Error("the server has not expired")
		}
	})
}
