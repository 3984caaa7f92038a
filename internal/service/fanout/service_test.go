package fanout

import (
	"bytes"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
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
