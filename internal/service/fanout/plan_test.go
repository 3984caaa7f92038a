package fanout

import (
	"slices"
	"testing"
)

func TestPlan(t *testing.T) {
	t.Parallel()
	kept := between(10, 20)
	for _, c := range []struct {
		name      string
		holding   holding
		send, ask spans
	}{
		{"a sender without messages", holding{own: true, lacking: kept}, nil, nil},
		{"a sender whose server is away", holding{own: true, kept: kept, lacking: kept}, kept, nil},
		{"a sender whose messages all wait at the server", holding{own: true, kept: kept}, nil, only(19)},
		{"a sender whose newest message has overtaken", holding{own: true, kept: kept, lacking: between(10, 18)}, between(10, 18), only(19)},
		{"a sender that has dropped some", holding{own: true, kept: kept, lacking: between(0, 12)}, between(10, 12), only(19)},
		{"a server that hears the sender", holding{kept: kept}, nil, nil},
		{"a server of a silent sender", holding{kept: kept, silent: true}, nil, kept},
		{"help with older messages only", holding{kept: kept, helpBelow: 10}, nil, nil},
		{"help with one message", holding{kept: kept, helpBelow: 11}, nil, only(10)},
		{"help after the sender's restart", holding{kept: kept, helpBelow: minJump}, nil, kept},
		{"a server that is asked", holding{kept: kept, lacking: between(18, 25)}, between(18, 20), nil},
		{"the same, with a silent sender", holding{kept: kept, lacking: between(18, 25), silent: true}, between(18, 20), between(10, 18)},
	} {
		if send, ask := c.holding.plan(); !slices.Equal(send, c.send) || !slices.Equal(ask, c.ask) {
			t.Errorf("%s: sends %v and asks about %v, want %v and %v", c.name, send, ask, c.send, c.ask)
		}
	}
}
