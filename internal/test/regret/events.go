package regret

import (
	"slices"
	"sort"
	"time"
)

// A Schedule runs functions in the order of their virtual times. The zero value is ready to use.
type Schedule struct {
	Now    time.Duration
	events []event // in the order in which they run
}

// After schedules f. Functions with equal times run in the order in which they were added.
func (s *Schedule) After(delay time.Duration, f func()) {
	at := s.Now + delay
	i := sort.Search(len(s.events), func(i int) bool { return s.events[i].at > at })
	s.events = slices.Insert(s.events, i, event{at, f})
}

// Run starts each call at its time, and returns when nothing is left to do. It passes every step
// of the time to advance.
func (s *Schedule) Run(calls []Call, start func(Call), advance func(time.Duration)) {
	step := func(to time.Duration) {
		advance(to - s.Now)
		s.Now = to
	}
	for len(calls) > 0 || len(s.events) > 0 {
		if len(s.events) == 0 || (len(calls) > 0 && calls[0].At < s.events[0].at) {
			step(calls[0].At)
			start(calls[0])
			calls = calls[1:]
			continue
		}
		next := s.events[0]
		s.events = s.events[1:]
		step(next.at)
		next.run()
	}
}

type event struct {
	at  time.Duration
	run func()
}
