package fromlist

import (
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
)

// sender sends the objects of a stream to the daemon, one chunk at a time. Every object is counted
// as done or failed, even if the daemon exits midway.
type sender struct {
	lines  *lineReader
	do     func([]tapestry.GUID) (control.ObjectsReply, error)
	show   func()
	report report

	retries [][]tapestry.GUID // chunks that failed with a transient error; retried once at the end
	lastErr error             // error of the previous chunk, if it was transient
}

// run sends the whole stream and returns the error that stopped it early, if any.
func (s *sender) run() error {
	var stopped, readErr error
	for more := true; more && stopped == nil && readErr == nil; {
		var guids []tapestry.GUID
		guids, more, readErr = s.lines.next()
		if len(guids) > 0 {
			stopped = s.sendChunk(guids)
		}
	}
	if stopped == nil && s.report.Done == 0 {
		stopped = s.lastErr // nothing has succeeded, so a retry would only delay the error
	}
	for ; len(s.retries) > 0 && stopped == nil; s.retries = s.retries[1:] {
		reply, err := s.do(s.retries[0])
		stopped = s.record(s.retries[0], reply, err)
	}
	if stopped == nil {
		return readErr
	}
	for _, guids := range s.retries {
		s.report.fail(guids, stopped.Error())
	}
	reason := "not attempted: " + stopped.Error()
	s.lines.drain(func(guids []tapestry.GUID) { s.report.fail(guids, reason) })
	return stopped
}

// sendChunk sends one chunk. It returns an error if sending should stop: after a permanent error,
// or after transient errors for two consecutive chunks.
func (s *sender) sendChunk(guids []tapestry.GUID) error {
	reply, err := s.do(guids)
	if isTransient(err) && s.lastErr == nil {
		s.lastErr, s.retries = err, append(s.retries, guids)
		return nil
	}
	s.lastErr = nil
	return s.record(guids, reply, err)
}

func (s *sender) record(guids []tapestry.GUID, reply control.ObjectsReply, err error) error {
	if err != nil {
		s.report.fail(guids, err.Error())
	} else {
		s.report.add(reply, len(guids))
	}
	s.show()
	return err
}

// isTransient reports whether a retry may succeed.
func isTransient(err error) bool {
	switch control.CodeOf(err) {
	case control.Timeout, control.Busy, control.Unknown:
		return true
	}
	return false
}
