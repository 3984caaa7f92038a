package publish

import (
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// waiter is an application call that waits for the result of a publication.
type waiter struct {
	call     env.Call
	pub      *publication
	deadline mono.Time
	explain  bool // wait until every root has replied, and report their route traces
	traced   bool
}

// newWaiter registers a waiter for call. A zero deadline means Config.GiveUp from now.
func (p *Publisher) newWaiter(e env.Env, call env.Call, deadline mono.Time) *waiter {
	w := &waiter{call: call, deadline: p.deadline(e, deadline)}
	p.waiters[call] = w
	w.setTimer(e)
	return w
}

func (p *Publisher) deadline(e env.Env, asked mono.Time) mono.Time {
	if asked == 0 {
		return e.Now().Add(p.cfg.GiveUp)
	}
	return asked
}

func (w *waiter) timer() env.TimerKey {
	return env.TimerKey{Machine: env.Publish, What: timerDeadline, N: uint64(w.call)}
}

func (w *waiter) setTimer(e env.Env) {
	e.SetTimer(w.timer(), max(w.deadline.Sub(e.Now()), 0))
}

// awaitBatch registers call as the waiter of the batch pub.
func (p *Publisher) awaitBatch(e env.Env, pub *publication, call env.Call, deadline mono.Time) {
	w := p.newWaiter(e, call, deadline)
	w.pub, pub.waiters = pub, []*waiter{w}
}

// batchWaiters returns the waiters of all batches, oldest batch first.
func (p *Publisher) batchWaiters() (all []*waiter) {
	for _, counter := range slices.Sorted(maps.Keys(p.batches)) {
		all = append(all, p.batches[counter].waiters...)
	}
	return all
}

// shortenDeadlines is called when a withdrawal has reached its quorum. The callers keep waiting for
// the remaining roots, because a lookup could still find the object there. This function limits
// that wait to twice Config.Retry.
func (p *Publisher) shortenDeadlines(e env.Env, pub *publication) {
	for _, w := range pub.waiters {
		if soon := e.Now().Add(2 * p.cfg.Retry); soon < w.deadline {
			w.deadline = soon
			w.setTimer(e)
		}
	}
}

// end delivers the outcome to the waiting call w. After a failure, it also withdraws the objects
// that could not be published.
func (p *Publisher) end(e env.Env, w *waiter, status env.Status) {
	p.release(e, w)
	o := &env.Outcome{Call: w.call, Status: status}
	if w.pub.single != nil {
		w.pub.fillOutcome(w, o)
	} else {
		p.addFailures(w.pub, o)
	}
	e.Deliver(o)
	if status != env.OK {
		p.rollBack(e, w.pub, status)
	}
}

// release unregisters a waiter without delivering an outcome.
func (p *Publisher) release(e env.Env, w *waiter) {
	delete(p.waiters, w.call)
	e.StopTimer(w.timer())
	w.pub.waiters = slices.DeleteFunc(w.pub.waiters, func(o *waiter) bool { return o == w })
}

// onDeadline ends a call whose deadline has passed.
func (p *Publisher) onDeadline(e env.Env, call env.Call) {
	w := p.waiters[call]
	if w == nil {
		return
	}
	status := env.TimedOut
	switch {
	case w.pub.undecided == 0 && p.status(w.pub) == env.OK: // the quorum was reached
		status = env.OK
	case w.pub.single != nil && w.pub.invalid() > p.cfg.Roots-p.cfg.Acks:
		status = env.Invalid
	}
	p.end(e, w, status)
}

// OnCancel abandons a call without delivering an outcome. As after a timeout, objects that could
// not be published are withdrawn.
func (p *Publisher) OnCancel(e env.Env, call env.Call) {
	if i := slices.IndexFunc(p.runCalls, func(c *runCall) bool { return c.call == call }); i >= 0 {
		p.endRunCall(e, p.runCalls[i], env.TimedOut)
	}
	if i := slices.IndexFunc(p.removals, func(r *removal) bool { return r.call == call }); i >= 0 {
		p.removals[i].canceled = true
	}
	if w := p.waiters[call]; w != nil {
		p.release(e, w)
		p.rollBack(e, w.pub, env.TimedOut)
	}
}
