package routing_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// afterTrouble gives a node a message for a server, some time after trouble. Its next hop is 41.
func afterTrouble(trouble func(*links.Table, mono.Time), wait time.Duration, server string) (*post, *station) {
	p := &post{stations: map[idspace.ID]*station{}, kept: map[idspace.ID][]*wire.Routed{}}
	hop := p.station("b1", "a", "41", "42").activate()
	hop.pass(time.Second)
	trouble(hop.links, hop.Now())
	hop.pass(wait)
	m := from("a", server, wire.BodyKind_BODY_MESSAGE)
	m.Exact = true
	hop.router.OnRouted(hop, digits("a"), m)
	return p, hop
}

func TestWhoIsAskedBeforeItGetsAMessage(t *testing.T) {
	silence, alarm := (*links.Table).NoteSilence, (*links.Table).NoteAlarm
	for name, x := range map[string]struct {
		trouble func(*links.Table, mono.Time)
		wait    time.Duration
		server  string
		asked   bool
	}{
		"the server after a silence": {silence, time.Second, "41", true},
		"a hop after a silence":      {silence, time.Second, "405", false},
		"a hop after an alarm":       {alarm, time.Second, "405", true},
		"a minute after an alarm":    {alarm, time.Minute, "41", false},
	} {
		p, hop := afterTrouble(x.trouble, x.wait, x.server)
		next := digits("41")
		if asked := slices.Contains(hop.probed, next); asked != x.asked || asked == (len(p.kept[next]) > 0) {
			t.Errorf("%s: asked %v, sent %v", name, hop.probed, p.kept[next])
		}
		if hop.router.OnVerdict(hop, &env.Verdict{Peer: next, Alive: true}); len(p.kept[next]) != 1 {
			t.Errorf("%s: after its answer it has %v", name, p.kept[next])
		}
	}
}

// The message was sent nowhere, so a refusal still proves that it was not delivered.
func TestAMessageGoesAroundAHopThatDoesNotAnswer(t *testing.T) {
	p, hop := afterTrouble((*links.Table).NoteAlarm, time.Second, "405")
	dead, other := digits("41"), digits("42")
	hop.router.OnVerdict(hop, &env.Verdict{Peer: dead})
	hop.router.OnVerdict(hop, &env.Verdict{Peer: other, Alive: true})
	if got := p.kept[other]; len(p.kept[dead]) != 0 || len(got) != 1 || got[0].Resent {
		t.Errorf("the dead node has %v, the other one %v", p.kept[dead], got)
	}
}
