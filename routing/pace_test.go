package routing

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/window"
	"pgregory.net/rapid"
)

// The window doubles with each round trip until the first busy signal. Busy signals in quick
// succession shrink it only once. After that it grows by one for each window's worth of replies.
func TestPacerGrowsAndShrinksWindow(t *testing.T) {
	p, now := newPacer(nil), mono.Time(time.Hour)
	begin := func(n int) {
		for range n {
			if !p.hasRoom(now) {
				t.Fatalf("window is full with %d in flight, window %v", len(p.inFlight), p.window.Size())
			}
			p.onSent(uint64(len(p.order)), "", now)
		}
	}
	begin(initialWindow)
	if p.hasRoom(now) {
		t.Errorf("initial window admits more than %d requests", initialWindow)
	}
	for call := range uint64(initialWindow) {
		p.grow(now) // the first hop acknowledges the request
		p.onReply(call, now)
	}
	if p.window.Size() != 2*initialWindow {
		t.Errorf("after a round trip the window is %v", p.window.Size())
	}
	now = now.Add(time.Second)
	p.onUplinkBusy(now)
	p.onUplinkBusy(now.Add(100 * time.Millisecond))
	if p.window.Size() != busyFactor*minWindowCap {
		t.Errorf("after two busy signals the window is %v, want %v", p.window.Size(), busyFactor*minWindowCap)
	}
	before := p.window.Size()
	p.onSent(1000, "", now)
	p.onReply(1000, now)
	if p.window.Size() != before+1/before {
		t.Errorf("after one more reply the window is %v", p.window.Size())
	}
	p.onReply(1001, now.Add(inFlightTTL))
	if p.window.Size() != before+1/before {
		t.Errorf("after a reply with an underused window, the window is %v", p.window.Size())
	}
}

// Unanswered requests eventually stop counting as in flight, and slow start resumes some time after
// the last busy signal.
func TestPacerExpiresOldState(t *testing.T) {
	p, now := newPacer(nil), mono.Time(time.Hour)
	for call := range uint64(initialWindow) {
		p.onSent(call, "", now)
	}
	p.onUplinkBusy(now)
	now = now.Add(inFlightTTL)
	if !p.hasRoom(now) || len(p.inFlight)+len(p.order) != 0 {
		t.Errorf("after %v: %d in flight, %d in order", inFlightTTL, len(p.inFlight), len(p.order))
	}
	now = now.Add(slowStartDelay)
	if !p.hasRoom(now) || p.window.Steady() || p.window.Size() < initialWindow {
		t.Errorf("after %v: window %v", slowStartDelay, p.window.Size())
	}
}

// Busy refusals shrink the window once per round trip, however short the round trip is.
func TestPacerShrinksOncePerRoundTrip(t *testing.T) {
	p, now := newPacer(nil), mono.Time(time.Hour)
	p.window = window.New(100, maxWindow)
	for round, want := range []float64{70, 49} {
		now = now.Add(time.Millisecond)
		first := uint64(1000 * round)
		for call := first; p.hasRoom(now); call++ {
			p.onSent(call, "", now)
		}
		now = now.Add(time.Millisecond)
		p.onBusy(first, now)
		p.onBusy(first+1, now)
		if got := p.window.Size(); got != want {
			t.Errorf("round %d: the window is %v, want %v", round, got, want)
		}
		clear(p.inFlight)
	}
}

func TestPacerInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, now, calls := newPacer(nil), mono.Time(time.Hour), uint64(0)
		t.Repeat(map[string]func(*rapid.T){
			"begin": func(*rapid.T) {
				if p.hasRoom(now) {
					calls++
					p.onSent(calls, "", now)
				}
			},
			"reply":  func(t *rapid.T) { p.onReply(rapid.Uint64Range(0, calls).Draw(t, "call"), now) },
			"grow":   func(*rapid.T) { p.grow(now) },
			"busy":   func(*rapid.T) { p.onUplinkBusy(now) },
			"refuse": func(*rapid.T) { p.onBusy(calls, now) },
			"wait": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.Int64Range(1, int64(2*inFlightTTL)).Draw(t, "ns")))
			},
			"": func(t *rapid.T) {
				room, most := p.hasRoom(now), max(int(p.window.Size()), len(p.inFlight))
				if p.window.Size() < 1 || p.window.Size() > maxWindow || len(p.order) < len(p.inFlight) || (room && len(p.inFlight) >= most) {
					t.Fatalf("window %v, %d in flight, %d in order, room %v", p.window.Size(), len(p.inFlight), len(p.order), room)
				}
				for _, o := range p.order {
					if _, open := p.inFlight[o.id]; open && now.Sub(o.since) >= inFlightTTL {
						t.Fatalf("%d has been in flight for %v", o.id, now.Sub(o.since))
					}
				}
			},
		})
	})
}

// An application that fills the window does not keep another from using its half.
func TestPacerSharesWindowAmongApplications(t *testing.T) {
	p, now, call := newPacer(nil), mono.Time(time.Hour), uint64(0)
	for ; p.hasRoom(now) || p.belowShare("slow"); call++ {
		p.onSent(call, "slow", now)
	}
	for ; p.belowShare("quick"); call++ {
		p.onSent(call, "quick", now)
	}
	if slow, quick := p.perApp["slow"], p.perApp["quick"]; slow != initialWindow || quick != initialWindow/2 {
		t.Errorf("%d slow and %d quick requests are in flight with a window of %d", slow, quick, initialWindow)
	}
	for c := range call {
		p.onReply(c, now)
	}
	if len(p.perApp) != 0 {
		t.Errorf("after all replies: %v", p.perApp)
	}
}
