package multicast

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestSlowApplicationsLeaveRoomForOthers(t *testing.T) {
	c := New(Config{Self: idspace.ID{0xff}}.WithDefaults(), Deps{})
	var key uint64
	fill := func(m *wire.Multicast, first, last byte) (accepted int) {
		for peer := first; peer <= last; peer++ {
			for c.register(0, &multicastState{key: key, payer: idspace.ID{peer}, msg: m}) {
				key++
				accepted++
			}
		}
		return accepted
	}
	of := func(app string) *wire.Multicast { return &wire.Multicast{Announcement: &wire.Announcement{App: app}} }
	for round := range 2 {
		for i, step := range []struct {
			msg         *wire.Multicast
			first, last byte // neighbors
			want        int
		}{
			{of("a"), 1, 1, 64},
			{of("a"), 2, 40, 1024 - 64},
			{of("b"), 1, 1, 32},
			{of("b"), 2, 40, 512 - 32},
			{of("c"), 1, 1, 16},
			{&wire.Multicast{Insertion: new(wire.Insertion)}, 1, 40, 1024},
		} {
			if got := fill(step.msg, step.first, step.last); got != step.want {
				t.Errorf("round %d, step %d: %d accepted, want %d", round, i, got, step.want)
			}
		}
		remembered := 0
		for _, s := range c.multicasts {
			if s.ended {
				remembered++
				continue
			}
			s.ended = true
			c.charge(s, -1)
		}
		if remembered != round*(maxEnded-1) || len(c.running) > 0 {
			t.Errorf("round %d: %d ended multicasts were kept, and %d accounts remain", round, remembered, len(c.running))
		}
	}
}

func TestEndedMulticastsExpireByTheLocalClock(t *testing.T) {
	var start mono.Time
	for _, age := range []time.Duration{0, endedTTL, endedTTL + 1} {
		c := New(Config{}.WithDefaults(), Deps{})
		first := &multicastState{key: 1, msg: new(wire.Multicast), deadline: start}
		c.register(start, first)
		first.ended = true
		c.charge(first, -1)
		c.register(start.Add(age), &multicastState{key: 2, msg: new(wire.Multicast), deadline: start.Add(40 * endedTTL)})
		if kept := c.multicasts[first.key] != nil; kept != (age <= endedTTL) {
			t.Errorf("after %v: kept %t", age, kept)
		}
	}
}

// noMembers is the Members of a node that knows only its neighbor map.
type noMembers struct{}

func (noMembers) Hub() idspace.ID                    { return idspace.ID{} }
func (noMembers) Candidates() []idspace.ID           { return nil }
func (noMembers) MaybeCutOff(mono.Time) []idspace.ID { return nil }
func (noMembers) Reaches(idspace.ID) idspace.ID      { return idspace.ID{} }
func (noMembers) CanRelay(_, _ idspace.ID) bool      { return false }

// NoMembers exports it to the external tests.
type NoMembers = noMembers
