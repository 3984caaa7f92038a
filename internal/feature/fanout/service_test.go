package fanout

import (
	"bytes"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Malformed answers must not affect the valid answers that they are merged with.
func TestResultIgnoresMalformedAnswers(t *testing.T) {
	a, b := wire.ServerRefTo(idspace.ID{1}), wire.ServerRefTo(idspace.ID{2})
	answers := [][]byte{
		[]byte("no answer"), wire.Pack(&wire.ServersAnswer{Handled: a[:]}),
		wire.Pack(&wire.ServersAnswer{Handled: a[:3], MoreHandled: 9}), wire.Pack(&wire.ServersAnswer{Failed: b[:]}), nil,
	}
	r := resultOf(new(wire.Unanswered), &env.Outcome{Spread: env.Spread{Reached: 5}, Answers: answers})
	if got := r.answer; !bytes.Equal(got.Handled, a[:]) || !bytes.Equal(got.Failed, b[:]) || got.MoreHandled != 0 || len(r.missing) > 0 {
		t.Errorf("%v, missing %v", got, r.missing)
	}
}

// Servers take the first number of a run for a time after all held messages of earlier runs.
func TestRunBeginsAfterHeldMessagesIfClockWasSetBack(t *testing.T) {
	s, err := Open(t.Context(), serving{}, Config{RepairTime: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	var o object
	sent := time.Now().Add(time.Hour).Truncate(time.Millisecond)
	last := &wire.ServersHeader{Seq: 2, Held: only(1).pack(), SentMs: uint64(sent.Add(time.Minute).UnixMilli())}
	s.inbox.notes[keyOf(idspace.ID{}, o.id(0))] = wire.Pack(last)
	if began := time.UnixMicro(int64(s.stream(o).first)); began.Before(sent) {
		t.Errorf("the run begins at %v, but a message was sent at %v", began, sent)
	}
}
