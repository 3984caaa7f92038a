package regret

import (
	"container/heap"
	"time"
)

// A Schedule runs functions in the order of their virtual times. The zero value is ready to use.
type Schedule struct {
	Now    time.Duration
	events events
	added  int
}

// After schedules f. Functions with equal times run in the order in which they were added.
func (s *Schedule) After(delay time.Duration, f func()) {
	s.added++
	heap.Push(&s.events, &event{at: s.Now + delay, number: s.added, run: f})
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
		next := heap.Pop(&s.events).(*event)
		step(next.at)
		next.run()
	}
}

type event struct {
	at     time.Duration
	number int
	run    func()
}

// events implements heap.Interface.
type events []*event

func (e events) Len() int      { return len(e) }
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(*event)) }

func (e events) Less(i, j int) bool {
	return e[i].at < e[j].at || (e[i].at == e[j].at && e[i].number < e[j].number)
}

func (e *events) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}
