package mux

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// ServerTimeout is the silence at which a client gives up a session with nothing to resume.
	ServerTimeout = 10 * time.Second
	// outageTick is the interval at which an outage is timed. Its length is a sum of ticks, so that a
	// pause of this process does not count.
	outageTick = 200 * time.Millisecond
	// resumeDelay is how long a silent path gets before another is tried beside it.
	resumeDelay = time.Second
	// graceSlack is added to the grace on a server, whose count starts up to a ping earlier.
	graceSlack = pingInterval + lingerTimeout
)

// beginOutage marks the peer unresponsive, after it has been silent for the given time.
func (s *Session) beginOutage(silence time.Duration) {
	if s.outage != nil {
		return
	}
	ctx, cancel := context.WithCancel(s.jobs.Context())
	s.outage = cancel
	s.status.Unresponsive = true
	s.notifyChannels()
	s.flushed.Broadcast()
	s.jobs.Go(func() { s.timeOutage(ctx, silence) })
	if s.cfg.Dialer != nil {
		s.jobs.Go(func() { s.resume(ctx) })
	}
	if s.cfg.AwaitLoss != nil {
		s.jobs.Go(func() { s.awaitLoss(ctx) })
	}
}

func (s *Session) endOutage() {
	if s.outage != nil {
		s.outage()
		s.outage = nil
		s.status.Unresponsive = false
		s.status.TimedOut = false
		s.notifyChannels()
	}
}

// during takes the lock and calls f, unless the outage has ended.
func (s *Session) during(outage context.Context, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if outage.Err() == nil {
		f()
	}
}

func (s *Session) timeOutage(outage context.Context, silence time.Duration) {
	before := s.received.Load()
	for job.Sleep(outage, outageTick) {
		silence += outageTick
		s.during(outage, func() {
			if s.main != nil && s.received.Load() != before { // A frame is arriving slowly.
				s.endOutage()
			} else {
				s.expire(silence)
			}
		})
	}
}

// expire fails what has waited long enough.
func (s *Session) expire(silence time.Duration) {
	timedOut := silence >= ServerTimeout && !s.isServer()
	stopping := s.isServer() && s.status.Draining
	if s.isServer() {
		silence -= graceSlack
	}
	for _, c := range s.conns {
		if silence >= c.grace || (stopping && silence >= clientTimeout-graceSlack) {
			c.abort(ErrUnresponsive)
		}
	}
	switch {
	case len(s.conns) == 0 && (timedOut || len(s.paths) == 0), timedOut && !s.resumable():
		s.abort(ErrUnresponsive)
	case timedOut && !s.status.TimedOut:
		s.status.TimedOut = true
		s.notifyChannels()
	}
}

// resume replaces a client's paths, unless one of them recovers first.
func (s *Session) resume(outage context.Context) {
	for waited := time.Duration(0); outage.Err() == nil; waited += outageTick {
		var due bool
		s.locked(func() {
			broken := s.main == nil && time.Since(s.resumedAt) >= outageTick
			due = len(s.conns) > 0 && (broken || waited >= s.silenceLimit()+4*s.status.RTT)
		})
		if due {
			s.resumeOnce(outage)
			waited = 0
		}
		job.Sleep(outage, outageTick)
	}
}

// silenceLimit returns how long a path may be silent. It doubles with each replacement, because
// the link may just be slow, and a frame that is cut off has to be sent again.
func (s *Session) silenceLimit() time.Duration {
	if time.Since(s.resumedAt) > time.Minute {
		s.replaced = 0
	}
	return resumeDelay << min(s.replaced, 4)
}

func (s *Session) resumeOnce(outage context.Context) {
	t, err := s.cfg.Dialer.Resume(outage)
	if err != nil {
		s.during(outage, func() { s.abort(err) })
		return
	}
	s.adopt(outage, t, func(p *path) {
		s.resumedAt = time.Now()
		if s.main != nil {
			s.replaced++
			s.backOff(s.main.Kind, false)
		}
		s.promote(p)
	})
}

func (s *Session) awaitLoss(outage context.Context) {
	if job.Sleep(outage, resumeDelay) {
		err := s.cfg.AwaitLoss(outage)
		s.during(outage, func() { s.abort(err) })
	}
}
