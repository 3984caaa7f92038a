package mailbox

import (
	"container/heap"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Timers is a set of named timers, ordered by deadline and then by the order in which they were
// set. It is not safe for concurrent use.
type Timers struct {
	queue   timerHeap
	byKey   map[env.TimerKey]*timer
	lastSeq uint64   // sequence number of the most recently set timer
	spare   []*timer // stopped ones, for reuse
}

// maxSpare is the number of stopped timers that are kept. Each message sets and stops several.
const maxSpare = 256

type timer struct {
	key  env.TimerKey
	at   mono.Time
	seq  uint64
	slot int // index in the heap
}

// NewTimers returns an empty set of timers.
func NewTimers() *Timers { return &Timers{byKey: map[env.TimerKey]*timer{}} }

// Set schedules timer k for the given time, replacing any timer with the same key.
func (t *Timers) Set(k env.TimerKey, at mono.Time) {
	t.lastSeq++
	if e, ok := t.byKey[k]; ok {
		e.at, e.seq = at, t.lastSeq
		heap.Fix(&t.queue, e.slot)
		return
	}
	if len(t.spare) == 0 {
		t.spare = append(t.spare, new(timer))
	}
	e := t.spare[len(t.spare)-1]
	t.spare = t.spare[:len(t.spare)-1]
	*e = timer{key: k, at: at, seq: t.lastSeq}
	t.byKey[k] = e
	heap.Push(&t.queue, e)
}

// LastSeq returns the sequence number of the most recently set timer, for use with PopDue.
func (t *Timers) LastSeq() uint64 { return t.lastSeq }

// Stop cancels timer k, if it is set.
func (t *Timers) Stop(k env.TimerKey) {
	if e, ok := t.byKey[k]; ok {
		heap.Remove(&t.queue, e.slot)
		delete(t.byKey, k)
		if len(t.spare) < maxSpare {
			t.spare = append(t.spare, e)
		}
	}
}

// Next returns the earliest deadline. ok is false if no timer is set.
func (t *Timers) Next() (at mono.Time, ok bool) {
	if len(t.queue) == 0 {
		return 0, false
	}
	return t.queue[0].at, true
}

// PopDue removes and returns the earliest timer if it is due and its sequence number is at most
// last. The bound keeps a timer that repeatedly resets itself with zero delay from starving the
// event loop.
func (t *Timers) PopDue(now mono.Time, last uint64) (k env.TimerKey, ok bool) {
	if len(t.queue) == 0 || now.Before(t.queue[0].at) || t.queue[0].seq > last {
		return k, false
	}
	k = t.queue[0].key
	t.Stop(k)
	return k, true
}

// timerHeap implements heap.Interface.
type timerHeap []*timer

func (q timerHeap) Len() int { return len(q) }

func (q timerHeap) Less(i, j int) bool {
	if q[i].at != q[j].at {
		return q[i].at.Before(q[j].at)
	}
	return q[i].seq < q[j].seq
}

func (q timerHeap) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].slot, q[j].slot = i, j
}

func (q *timerHeap) Push(x any) {
	e := x.(*timer)
	e.slot = len(*q)
	*q = append(*q, e)
}

func (q *timerHeap) Pop() any {
	old := *q
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*q = old[:len(old)-1]
	return e
}
