package world

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/sim/engine"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const meterDelay = 10 * time.Millisecond

type constantDelays struct{}

func (constantDelays) OneWay(_, _ int) time.Duration { return meterDelay }

// silentPair returns two hosts whose nodes get neither messages nor timers.
func silentPair(t *testing.T) (w *World, a, b *Host) {
	w = New(Config{Network: "test", Delays: constantDelays{}})
	w.Hooks.Mute = func(*Host, env.TimerKey) bool { return true }
	w.Hooks.Hear = func(_, _ *Host, _ wire.Message) (wire.Message, []wire.Message) { return nil, nil }
	for place := range 2 {
		if _, err := w.Add(Birth{Place: place}); err != nil {
			t.Fatal(err)
		}
	}
	return w, w.hosts[0], w.hosts[1]
}

func TestMeterChargesFailedDialsByTimeout(t *testing.T) {
	for ms, flights := range map[time.Duration]uint64{1300: 3, 2900: 4, 5000: 5} {
		var m meter
		m.failDial(ms * time.Millisecond)
		if m.FailedDials != flights*initialBytes {
			t.Errorf("%d ms: %d bytes, want %d flights", ms, m.FailedDials, flights)
		}
	}
}

func TestMeterChargesSearchesWithoutCountingDials(t *testing.T) {
	w, a, b := silentPair(t)
	w.Crash(b)
	a.Recover(func(m *recovery.Machine, now mono.Time) {
		m.OnReady(now)
		m.OnNeighborLost(now, recovery.Loss{ID: b.id, Failed: true})
	})
	w.Run(dial.Timeout)
	if got, want := w.WireTotals(), (WireTotals{FailedDials: 5 * initialBytes}); got != want || w.Totals().Dials != 0 {
		t.Errorf("%+v and %d dials, want %+v and none", got, w.Totals().Dials, want)
	}
}

func TestMeterLetsPromptRepliesCarryAcks(t *testing.T) {
	for wait, acks := range map[time.Duration]uint64{0: 1, maxAckDelay: 2} {
		w, a, b := silentPair(t)
		w.Link(a, b)
		SendRaw(a, b, &wire.Ack{Tx: 1})
		w.Run(meterDelay + wait)
		SendRaw(b, a, &wire.Ack{Tx: 1})
		w.Run(time.Second)
		want := WireTotals{Data: w.Totals().Bytes - 2*engine.Overhead + 2*headerBytes, Acks: acks * ackBytes}
		if got := w.WireTotals(); got != want {
			t.Errorf("reply after %v: %+v, want %+v", wait, got, want)
		}
	}
}

func TestMeterChargesKeepAlivesUntilCrash(t *testing.T) {
	w, a, b := silentPair(t)
	w.Link(a, b)
	w.Run(4 * keepAliveInterval)
	w.Crash(b)
	for range 2 {
		w.Run(time.Minute)
		if got, want := w.WireTotals(), (WireTotals{KeepAlives: 4 * keepAliveBytes, Retransmissions: deadConnBytes}); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
}

func TestMeterClosesOnlyConnectionsThatLinksDialed(t *testing.T) {
	for echo, handshakes := range map[bool]uint64{false: 2, true: 1} {
		w, a, b := silentPair(t)
		if echo {
			w.ChargeEcho(a, b)
		}
		for range 2 {
			a.SendDial(b.id, &wire.Ack{Tx: 1}, env.Awaited)
			w.Run(2 * idleTimeout)
		}
		if got := w.WireTotals().Handshakes; got != handshakes*(handshakeBytes+identifyBytes) || w.Totals().Dials != 2 {
			t.Errorf("echo %v: %d bytes for %d dials, want %d handshakes for 2", echo, got, w.Totals().Dials, handshakes)
		}
	}
}
