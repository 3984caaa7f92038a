package publish

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// waiters holds the calls that wait for publications, and their deadlines.
type waiters struct {
	byCall map[env.Call]*waiter
}

// waiter is an application call that waits for the result of a publication.
type waiter struct {
	call     env.Call
	pub      *publication
	deadline mono.Time
	explain  bool // wait until every root has replied, and report their route traces
	traced   bool
}

func (w *waiter) wantsTraces() bool { return w.explain || w.traced }

func (w *waiter) timer() env.TimerKey {
	return env.TimerKey{Machine: env.Publish, What: timerDeadline, N: uint64(w.call)}
}

func (w *waiter) setTimer(e env.Env) {
	e.SetTimer(w.timer(), max(w.deadline.Sub(e.Now()), 0))
}

// add registers a waiter for call. A zero deadline means giveUpTime from now.
func (ws *waiters) add(e env.Env, call env.Call, deadline mono.Time) *waiter {
	w := &waiter{call: call, deadline: deadlineOrDefault(e, deadline)}
	ws.byCall[call] = w
	w.setTimer(e)
	return w
}

// awaitBatch registers call as the waiter of the batch pub.
func (ws *waiters) awaitBatch(e env.Env, pub *publication, call env.Call, deadline mono.Time) {
	w := ws.add(e, call, deadline)
	w.pub, pub.waiters = pub, []*waiter{w}
}

// shortenDeadlines is called when a withdrawal has reached its quorum. The callers keep waiting for
// the remaining roots, because a lookup could still find the object there. This function limits
// that wait to twice retryTimeout.
func (ws *waiters) shortenDeadlines(e env.Env, pub *publication) {
	for _, w := range pub.waiters {
		if soon := e.Now().Add(2 * retryTimeout); soon < w.deadline {
			w.deadline = soon
			w.setTimer(e)
		}
	}
}

// release unregisters a waiter without delivering an outcome.
func (ws *waiters) release(e env.Env, w *waiter) {
	delete(ws.byCall, w.call)
	e.StopTimer(w.timer())
	w.pub.waiters = slices.DeleteFunc(w.pub.waiters, func(o *waiter) bool { return o == w })
}
