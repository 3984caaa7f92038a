package job

import (
	"context"
	"sync"
)

// A Tracker counts running tasks, so that a shutdown can wait for them. Unlike with a
// sync.WaitGroup, tasks that begin later do not prolong the wait. The zero value is ready to use.
type Tracker struct {
	mu      sync.Mutex
	epoch   Task
	running map[Task]int // number of tasks that began in each epoch; no zero entries
	ended   Broadcast    // notified when an entry of running is deleted
}

// A Task is the result of Tracker.Begin.
type Task uint64

// Begin registers a task. The caller must pass the result to End.
func (t *Tracker) Begin() Task {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running == nil {
		t.running = make(map[Task]int)
	}
	t.running[t.epoch]++
	return t.epoch
}

// End unregisters a task.
func (t *Tracker) End(task Task) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running[task]--
	if t.running[task] > 0 {
		return
	}
	delete(t.running, task)
	t.ended.Notify()
}

// Wait waits for the tasks that began before the call. If ctx is done first, it returns the number
// of those that are still running.
func (t *Tracker) Wait(ctx context.Context) (running int) {
	t.mu.Lock()
	last := t.epoch
	t.epoch++
	t.mu.Unlock()
	t.ended.Await(ctx, func() bool { return t.count(last) == 0 })
	return t.count(last)
}

// count returns the number of running tasks from the epochs up to last.
func (t *Tracker) count(last Task) (running int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for epoch, n := range t.running {
		if epoch <= last {
			running += n
		}
	}
	return running
}
