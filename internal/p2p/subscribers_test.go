package p2p_test

import (
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

func TestSlowSubscriberDropsEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := 0
		_, s := startNodes(t, 1, p2p.Config{Observe: func(env.Event) { seen++ }})
		events, stop := s[0].Subscribers.Subscribe(3, nil)
		for range 10 {
			s[0].Act(func(w env.World) { w.Emit(&env.Ready{}) })
		}
		if st := s[0].Status(); st.EventsLost != 7 || len(events) != 3 || seen != 10 {
			t.Errorf("lost %d, queued %d, observed %d", st.EventsLost, len(events), seen)
		}
		stop()
		stop()
		s[0].Act(func(w env.World) { w.Emit(&env.Ready{}) })
		if st := s[0].Status(); st.EventsLost != 7 {
			t.Error("a stopped subscriber still counts lost events")
		}
	})
}
