package choice

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestBusyCallerPollsBetweenLists(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, n *fakeNetwork) {
		listed := []env.Replica{far}
		callFor := func(d time.Duration) (by idspace.ID) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) { // bubble: see inBubble
				var s *Selector
				s, by = send(c, 1, listed...)
				s.End(Answered, by)
				if s.object.nearest.running {
					s.onListed(listed, time.Now())
				}
				if s.object.polled.running {
					s.onPolled(listed, time.Now())
				}
			}
			return by
		}
		callFor(listInterval)
		if n.lists != 1 || n.polls != 9 {
			t.Errorf("with the same servers: %+v", *n)
		}
		callFor(busyInterval)
		listed = []env.Replica{near, far}
		if by := callFor(2 * busyInterval); by != near.Server || n.lists != 3 {
			t.Errorf("with a new, near server: calls go to %v, after %+v", by, *n)
		}
		listed = []env.Replica{far}
		if by := callFor(2 * busyInterval); by != far.Server || n.lists != 4 {
			t.Errorf("after its withdrawal: calls go to %v, after %+v", by, *n)
		}
		listed = nil
		if callFor(listTTL - 2*busyInterval); n.lists < 4+4 {
			t.Errorf("lookups that fail are not repeated before the list expires: %+v", *n)
		}
	})
}

func TestHasNews(t *testing.T) {
	var full []env.Replica
	for i := range wire.MaxFound {
		full = append(full, env.Replica{Server: idOf(i), RTT: far.RTT})
	}
	with := func(r env.Replica) []env.Replica { return append([]env.Replica{r}, full[1:]...) }
	for name, c := range map[string]struct {
		found, known []env.Replica
		want         bool
	}{
		"same":                       {full, full, false},
		"one fewer":                  {full[1:], full, true},
		"one more":                   {full, full[1:], true},
		"replaced":                   {with(far)[:2], full[:2], true},
		"equally near, full list":    {with(far), full, false},
		"nearer, full list":          {with(near), full, true},
		"reported dead":              {with(env.Replica{Server: idOf(0), Suspect: true}), full, true},
		"in place of a suspect":      {with(far), with(env.Replica{Server: idOf(0), Suspect: true}), true},
		"new record of a known node": {with(env.Replica{Server: idOf(0), Record: &wire.SignedRecord{Payload: []byte("new")}}), full, true},
	} {
		if got := hasNews(c.found, c.known); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
