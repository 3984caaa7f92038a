package choice

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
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
		if by := callFor(2 * busyInterval); by != near.Server || n.lists != 2 {
			t.Errorf("with a new, near server: calls go to %v, after %+v", by, *n)
		}
		listed = []env.Replica{far}
		if by := callFor(2 * busyInterval); by != far.Server || n.lists != 3 {
			t.Errorf("after its withdrawal: calls go to %v, after %+v", by, *n)
		}
	})
}
