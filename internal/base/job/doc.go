// Package job has the concurrency primitives that code outside the deterministic core shares: a
// goroutine group that can be stopped, a tracker of running tasks, a context-aware sleep,
// exponential backoff, wake-up signals, deadlines for locks and blocking tasks, and
// context values that control queuing.
//
// It imports nothing from this module. The core must not import it.
package job
