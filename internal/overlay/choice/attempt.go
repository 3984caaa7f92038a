package choice

import (
	"time"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// A Result is the end of an Attempt.
type Result uint8

// The values of Result.
const (
	Abandoned   Result = iota // says nothing about the server
	Answered                  // the handler has responded
	Erred                     // it has responded with an error, which may be a valid answer
	Declined                  // the server or its handler has refused
	NotServed                 // the server no longer has the object
	Unreachable               // its node has failed, or no route leads there
	TimedOut
	Canceled // the caller has stopped waiting before its deadline
)

// An Attempt is a call's use of one server. It counts toward that server's load until it ends.
type Attempt struct {
	Server env.Replica

	call     *Call
	server   *server
	evidence *replicas.Evidence // about the call's object
	started  time.Time
	wait     replicas.Wait
	waits    bool
	ended    bool
}

// Await records that the caller now waits for the first response, at most until deadline.
func (a *Attempt) Await(deadline time.Time) {
	a.call.chooser.mu.Lock()
	defer a.call.chooser.mu.Unlock()
	a.await(deadline, time.Now())
}

func (a *Attempt) await(deadline, now time.Time) {
	if !a.waits && !a.ended {
		a.server.Object, a.server.Untried = a.evidence, false
		began := now.Add(-min(now.Sub(a.started), a.server.Latency)) // A stream's opening is part of the wait.
		a.waits, a.wait = true, a.server.Await(began, deadline.Sub(began))
	}
}

// End reports the result. Only the first call has an effect.
func (a *Attempt) End(result Result) {
	a.call.chooser.mu.Lock()
	defer a.call.chooser.mu.Unlock()
	a.end(result, time.Now())
}

func (a *Attempt) end(result Result, now time.Time) {
	if a.ended {
		return
	}
	a.ended = true
	s, p := a.server, a.call.pool
	s.Done()
	if result == TimedOut || result == Canceled || result == Declined { // These are judged by the alternatives.
		a.call.rank(a.call.object.servers, now)
	}
	s.Object, s.Untried = a.evidence, false
	if result == Answered || result == Erred {
		s.heard = now
		if a.waits {
			p.picker.Responded(s, a.wait, now, result == Erred)
		}
		p.picker.Succeeded(s, now)
		return
	}
	s.Abandon(a.wait)
	switch result {
	case TimedOut:
		p.picker.TimedOut(s, a.started, now)
	case Canceled:
		p.picker.Canceled(s, a.started, now)
	case Declined:
		s.heard = now
		p.picker.Declined(s, a.started, a.call.describeCall(now))
	case Unreachable:
		p.markLost(s, now, probeInterval)
		fallthrough
	case NotServed:
		a.call.object.remove(s.id)
		fallthrough
	default:
		p.picker.Inconclusive(s)
	}
}
