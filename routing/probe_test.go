package routing_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// sendAfterFailure records a failure in a node's link table, waits, and then gives the node a
// message addressed to server. The message's next hop is node 41.
func sendAfterFailure(noteFailure func(*links.Table, mono.Time), wait time.Duration, server string) (*testNetwork, *testNode) {
	p := &testNetwork{nodes: map[idspace.ID]*testNode{}, undelivered: map[idspace.ID][]*wire.Routed{}}
	hop := p.addNode("b1", "a", "41", "42").activate()
	hop.advance(time.Second)
	noteFailure(hop.links, hop.Now())
	hop.advance(wait)
	m := requestFrom("a", server, wire.BodyKind_BODY_MESSAGE)
	m.Exact = true
	hop.router.OnRouted(hop, digits("a"), m)
	return p, hop
}

func TestLivenessProbeBeforeMessage(t *testing.T) {
	silence, alarm := (*links.Table).NoteSilence, (*links.Table).NoteAlarm
	for name, x := range map[string]struct {
		noteFailure func(*links.Table, mono.Time)
		wait        time.Duration
		server      string
		wantProbe   bool
	}{
		"the server after a timeout": {silence, time.Second, "41", true},
		"a hop after a timeout":      {silence, time.Second, "405", false},
		"a hop after an alarm":       {alarm, time.Second, "405", true},
		"a minute after an alarm":    {alarm, time.Minute, "41", false},
	} {
		p, hop := sendAfterFailure(x.noteFailure, x.wait, x.server)
		next := digits("41")
		if probed := slices.Contains(hop.probed, next); probed != x.wantProbe || probed == (len(p.undelivered[next]) > 0) {
			t.Errorf("%s: probed %v, sent %v", name, hop.probed, p.undelivered[next])
		}
		hop.router.OnVerdict(hop, &env.Verdict{Peer: next, Alive: true})
		if len(p.undelivered[next]) != 1 {
			t.Errorf("%s: after the probe the next hop received %v, want one message", name, p.undelivered[next])
		}
	}
}

// A message whose next hop fails the liveness probe is rerouted. It was never sent to the dead hop,
// so it must not be marked as Resent. A later refusal then still proves that the message was not
// delivered.
func TestLivenessProbeFailureReroutesMessage(t *testing.T) {
	p, hop := sendAfterFailure((*links.Table).NoteAlarm, time.Second, "405")
	dead, other := digits("41"), digits("42")
	hop.router.OnVerdict(hop, &env.Verdict{Peer: dead})
	hop.router.OnVerdict(hop, &env.Verdict{Peer: other, Alive: true})
	if got := p.undelivered[other]; len(p.undelivered[dead]) != 0 || len(got) != 1 || got[0].Resent {
		t.Errorf("dead node received %v, other node received %v", p.undelivered[dead], got)
	}
}
