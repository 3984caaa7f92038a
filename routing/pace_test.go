package routing

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/window"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"pgregory.net/rapid"
)

// The window doubles with each round trip until a node is busy. Then it shrinks, once for all that
// was under way, and grows by one per window of answers.
func TestPaceFollowsWhatTheNetworkCarries(t *testing.T) {
	p, now := newPace(), mono.Time(time.Hour)
	begin := func(n int) {
		for range n {
			if !p.hasRoom(now) {
				t.Fatalf("no room for another one, %d are under way, window %v", len(p.underWay), p.window.Size())
			}
			p.began(uint64(len(p.order)), now)
		}
	}
	begin(firstWindow)
	if p.hasRoom(now) {
		t.Errorf("there is room for more than %d", firstWindow)
	}
	for call := range uint64(firstWindow) {
		p.grow(now) // the first hop has it
		p.answered(call, now)
	}
	if p.window.Size() != 2*firstWindow {
		t.Errorf("after a round trip the window is %v", p.window.Size())
	}
	now = now.Add(time.Second)
	p.uplinkBusy(now)
	p.uplinkBusy(now.Add(100 * time.Millisecond))
	if p.window.Size() != busyShare*minBusy {
		t.Errorf("when nobody but one was busy the window is %v, want %v", p.window.Size(), busyShare*minBusy)
	}
	before := p.window.Size()
	p.began(1000, now)
	p.answered(1000, now)
	if p.window.Size() != before+1/before {
		t.Errorf("after one more answer it is %v", p.window.Size())
	}
	p.answered(1001, now.Add(maxUnderWay))
	if p.window.Size() != before+1/before {
		t.Errorf("after an answer while less than half was under way it is %v", p.window.Size())
	}
}

// Requests without an answer do not count as under way for ever, and a busy node does not slow
// others for ever.
func TestPaceForgets(t *testing.T) {
	p, now := newPace(), mono.Time(time.Hour)
	for call := range uint64(firstWindow) {
		p.began(call, now)
	}
	p.uplinkBusy(now)
	if now = now.Add(maxUnderWay); !p.hasRoom(now) || len(p.underWay)+len(p.order) != 0 {
		t.Errorf("%v after: %d under way, %d in line", maxUnderWay, len(p.underWay), len(p.order))
	}
	if now = now.Add(restartAfter); !p.hasRoom(now) || p.window.Steady() || p.window.Size() < firstWindow {
		t.Errorf("%v after: window %v", restartAfter, p.window.Size())
	}
}

// A node that refuses requests shrinks the window once in each round trip, however short that is.
func TestThePaceFollowsRefusalsAtOnce(t *testing.T) {
	p, now := newPace(), mono.Time(time.Hour)
	p.window = window.New(100, maxWindow)
	for round, want := range []float64{70, 49} {
		now = now.Add(time.Millisecond)
		first := uint64(1000 * round)
		for call := first; p.hasRoom(now); call++ {
			p.began(call, now)
		}
		now = now.Add(time.Millisecond)
		p.refused(first, now)
		p.refused(first+1, now)
		if got := p.window.Size(); got != want {
			t.Errorf("round %d: the window is %v, want %v", round, got, want)
		}
		clear(p.underWay)
	}
}

func TestThePaceKeepsItsInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, now, calls := newPace(), mono.Time(time.Hour), uint64(0)
		t.Repeat(map[string]func(*rapid.T){
			"begin": func(*rapid.T) {
				if p.hasRoom(now) {
					calls++
					p.began(calls, now)
				}
			},
			"came":   func(t *rapid.T) { p.answered(rapid.Uint64Range(0, calls).Draw(t, "call"), now) },
			"grow":   func(*rapid.T) { p.grow(now) },
			"busy":   func(*rapid.T) { p.uplinkBusy(now) },
			"refuse": func(*rapid.T) { p.refused(calls, now) },
			"wait": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.Int64Range(1, int64(2*maxUnderWay)).Draw(t, "ns")))
			},
			"": func(t *rapid.T) {
				room, most := p.hasRoom(now), max(int(p.window.Size()), len(p.underWay))
				if p.window.Size() < 1 || p.window.Size() > maxWindow || len(p.order) < len(p.underWay) || room && len(p.underWay) >= most {
					t.Fatalf("window %v, %d under way, %d in line, room %v", p.window.Size(), len(p.underWay), len(p.order), room)
				}
				for _, o := range p.order {
					if _, open := p.underWay[o.id]; open && now.Sub(o.since) >= maxUnderWay {
						t.Fatalf("%d has been under way for %v", o.id, now.Sub(o.since))
					}
				}
			},
		})
	})
}
