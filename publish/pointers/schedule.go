package pointers

import (
	"container/heap"
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// timed is embedded in each item of a schedule, and holds its due time and heap position.
type timed struct {
	at  mono.Time // due time
	pos int       // 1 + index in the schedule; 0 if the item is not scheduled
}

func (t *timed) timing() *timed { return t }

// schedule is a min-heap of items ordered by due time. Each item stores its own index, so
// rescheduling or removing it takes O(log n).
type schedule[T interface{ timing() *timed }] []T

func (q schedule[T]) Len() int           { return len(q) }
func (q schedule[T]) Less(i, j int) bool { return q[i].timing().at < q[j].timing().at }

func (q schedule[T]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].timing().pos, q[j].timing().pos = i+1, j+1
}

// Push implements heap.Interface. Other callers should use set.
func (q *schedule[T]) Push(item any) {
	*q = append(*q, item.(T))
	item.(T).timing().pos = len(*q)
}

// Pop implements heap.Interface. Other callers should use remove.
func (q *schedule[T]) Pop() any {
	last := len(*q) - 1
	item := (*q)[last]
	clear((*q)[last:])
	*q = (*q)[:last]
	item.timing().pos = 0
	return item
}

// first returns the item with the earliest due time.
func (q schedule[T]) first() (item T, ok bool) {
	if len(q) == 0 {
		return item, false
	}
	return q[0], true
}

// set schedules item for the given time, or reschedules it.
func (q *schedule[T]) set(item T, at mono.Time) {
	t := item.timing()
	t.at = at
	if t.pos == 0 {
		heap.Push(q, item)
	} else {
		heap.Fix(q, t.pos-1)
	}
}

// remove unschedules item. It does nothing if item is not scheduled.
func (q *schedule[T]) remove(item T) {
	if pos := item.timing().pos; pos != 0 {
		heap.Remove(q, pos-1)
	}
}

func (q schedule[T]) check() error {
	for i, item := range q {
		if item.timing().pos != i+1 || (i > 0 && q.Less(i, (i-1)/2)) {
			return fmt.Errorf("pointers: schedule out of order at %d", i)
		}
	}
	return nil
}
