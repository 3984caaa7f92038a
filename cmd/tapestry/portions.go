package main

import (
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// chunkSize is the number of objects per request to the daemon, equal to two publish batches.
// Progress is updated after each request.
const chunkSize = 20_000

// sender sends the objects of a stream to the daemon, one chunk at a time. Every object is counted
// as done or failed, even if the daemon exits midway.
type sender struct {
	lines  *lineReader
	do     func([]tapestry.GUID) (control.ObjectsReply, error)
	show   func()
	report streamReport

	retries [][]tapestry.GUID // chunks that failed with a transient error; retried once at the end
	lastErr error             // error of the previous chunk, if it was transient
}

// run sends the whole stream and returns the error that stopped it early, if any.
func (p *sender) run() error {
	var stopped, readErr error
	for more := true; more && stopped == nil && readErr == nil; {
		var guids []tapestry.GUID
		guids, more, readErr = p.lines.next()
		if len(guids) > 0 {
			stopped = p.sendChunk(guids)
		}
	}
	if stopped == nil && p.report.Done == 0 {
		stopped = p.lastErr // nothing has succeeded, so a retry would only delay the error
	}
	for ; len(p.retries) > 0 && stopped == nil; p.retries = p.retries[1:] {
		stopped = p.retryChunk(p.retries[0])
	}
	if stopped == nil {
		return readErr
	}
	for _, guids := range p.retries {
		p.report.fail(guids, stopped.Error())
	}
	reason := "not attempted: " + stopped.Error()
	p.lines.drain(func(guids []tapestry.GUID) { p.report.fail(guids, reason) })
	return stopped
}

// sendChunk sends one chunk. It returns an error if sending should stop: after a permanent error,
// or after transient errors for two consecutive chunks.
func (p *sender) sendChunk(guids []tapestry.GUID) error {
	reply, err := p.do(guids)
	if isTransient(err) && p.lastErr == nil {
		p.lastErr, p.retries = err, append(p.retries, guids)
		return nil
	}
	p.lastErr = nil
	return p.record(guids, reply, err)
}

// retryChunk sends a chunk for the second and last time.
func (p *sender) retryChunk(guids []tapestry.GUID) error {
	reply, err := p.do(guids)
	return p.record(guids, reply, err)
}

func (p *sender) record(guids []tapestry.GUID, reply control.ObjectsReply, err error) error {
	if err != nil {
		p.report.fail(guids, err.Error())
	} else {
		p.report.add(reply, len(guids))
	}
	p.show()
	return err
}

// isTransient reports whether a retry may succeed.
func isTransient(err error) bool {
	switch control.CodeOf(err) {
	case control.Timeout, control.Busy, control.Unknown:
		return err != nil
	}
	return false
}
