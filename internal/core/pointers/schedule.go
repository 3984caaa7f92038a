package pointers

import (
	"container/heap"
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// timed is what a schedule knows of an item, which embeds it.
type timed struct {
	at  mono.Time // when the item is due
	pos int       // its index in the schedule plus one; zero if it is not scheduled
}

func (t *timed) timing() *timed { return t }

// schedule is a heap of items by the time when they are due. Each item knows its index, so that
// moving or removing one costs O(log n).
type schedule[T interface{ timing() *timed }] []T

func (q schedule[T]) Len() int           { return len(q) }
func (q schedule[T]) Less(i, j int) bool { return q[i].timing().at < q[j].timing().at }

func (q schedule[T]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].timing().pos, q[j].timing().pos = i+1, j+1
}

// Push is called by container/heap; use set.
func (q *schedule[T]) Push(item any) {
	*q = append(*q, item.(T))
	item.(T).timing().pos = len(*q)
}

// Pop is called by container/heap; use remove.
func (q *schedule[T]) Pop() any {
	last := len(*q) - 1
	item := (*q)[last]
	clear((*q)[last:])
	*q = (*q)[:last]
	item.timing().pos = 0
	return item
}

// first returns the item that is due next.
func (q schedule[T]) first() (item T, ok bool) {
	if len(q) == 0 {
		return item, false
	}
	return q[0], true
}

// set makes an item due at a time, whether or not it was scheduled.
func (q *schedule[T]) set(item T, at mono.Time) {
	t := item.timing()
	if t.at = at; t.pos == 0 {
		heap.Push(q, item)
	} else {
		heap.Fix(q, t.pos-1)
	}
}

// remove takes an item out, if it is scheduled.
func (q *schedule[T]) remove(item T) {
	if pos := item.timing().pos; pos != 0 {
		heap.Remove(q, pos-1)
	}
}

func (q schedule[T]) check() error {
	for i, item := range q {
		if item.timing().pos != i+1 || i > 0 && q.Less(i, (i-1)/2) {
			return fmt.Errorf("pointers: schedule out of order at %d", i)
		}
	}
	return nil
}
