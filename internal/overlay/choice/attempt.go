package choice

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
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
)

// An Attempt is a call's use of one server. It counts toward that server's load until it ends.
type Attempt struct {
	Server env.Replica

	call   *Call
	server *server
	wait   replicas.Wait
	began  time.Time // of the wait; zero before
	ended  bool
}

// Await records that the caller now waits for the first response, at most until deadline.
func (a *Attempt) Await(deadline time.Time) {
	a.call.chooser.mu.Lock()
	defer a.call.chooser.mu.Unlock()
	a.await(deadline, time.Now())
}

func (a *Attempt) await(deadline, now time.Time) {
	if a.began.IsZero() && !a.ended {
		a.began, a.wait = now, a.server.Await(now, deadline.Sub(now))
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
	if result == Answered || result == Erred {
		s.heard = now
		if !a.began.IsZero() {
			s.Responded(a.wait, now, result == Erred)
		}
		p.picker.Report(&s.State, now, replicas.Success)
		p.picker.Succeeded(s)
		return
	}
	isSilent := s.Abandon(a.wait)
	switch result {
	case Abandoned:
		s.RepeatTrial(now)
	case Declined:
		s.heard = now
		p.picker.BackOff(s, now, replicas.Declining)
	case NotServed:
		a.call.object.remove(s.id)
	case Unreachable:
		a.call.object.remove(s.id)
		p.markLost(s, now, probeInterval)
	case TimedOut:
		a.timedOut(isSilent, now)
	}
}

// timedOut counts a timeout against the server, unless no reply could have come in that time. If
// the server has answered no later call either, the caller's retry goes elsewhere.
func (a *Attempt) timedOut(isSilent bool, now time.Time) {
	s, p := a.server, &a.call.pool.picker
	took := now.Sub(cmp.Or(a.began, now))
	if rtt, _ := s.distance(now); !a.began.IsZero() && took <= rtt {
		return
	}
	a.call.rank(a.call.object.servers, now)
	p.Failed(s, now, took)
	if isSilent && !s.Failing() {
		longer := p.Policy
		longer.MinEjection = max(p.MinEjection, took/4)
		if longer.Report(&s.State, now, replicas.Failure) > 0 {
			p.Avoided(s, replicas.Failing)
		}
	}
}
