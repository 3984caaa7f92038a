package heartbeat_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Lifeguard §IV-A: a node that is slow itself gives others more time. Here routing does so, too.
func TestASuspectedNodeWaitsLongerForOthers(t *testing.T) {
	w := newTown()
	other, third := w.settle("other"), w.settle("third")
	before := w.links.Timeout(third)
	w.monitor.OnBeacon(w, w.ID("stranger"), &wire.Beacon{Seq: 9, Use: wire.Use_USE_LEAF, LifeS: 60, Suspected: true})
	if after := w.links.Timeout(third); after != before {
		t.Errorf("a stranger says that it suspects this node: it waits %v, want %v", after, before)
	}
	for told := 1; told <= 2; told++ {
		w.monitor.OnBeacon(w, other, &wire.Beacon{Seq: uint64(told), Use: wire.Use_USE_SOLE, LifeS: 60, Suspected: true})
		want := time.Duration(1+told) * before
		if after := w.links.Timeout(third); after != want {
			t.Errorf("told %d times that it is suspected, it waits %v, want %v", told, after, want)
		}
	}
}

// The answer to any beacon of a series ends the suspicion, not only that to the latest: on a slow
// uplink all answers are late.
func TestAnyAnswerEndsASuspicion(t *testing.T) {
	for late := range 4 {
		w := newTown()
		id := w.settle("slow")
		w.monitor.OnMissed(w, &env.Missed{Peer: id})
		for len(w.acks) < 4 {
			w.Advance(step, func(k env.TimerKey) { w.monitor.OnTimer(w, k) })
		}
		w.monitor.OnBeaconAck(w, id, &wire.BeaconAck{Seq: w.acks[late].seq})
		if l := w.links.Link(id); l == nil || l.Suspect {
			t.Errorf("the answer to beacon %d of four was not heeded", late+1)
		}
		if w.pass(step); len(w.found) > 0 {
			t.Error("it was found dead")
		}
	}
}

// One late answer before its death does not keep a neighbor alive for longer than a few seconds.
func TestOneLateAnswerDoesNotDelayADeath(t *testing.T) {
	w := newTown()
	id := w.settle("gone")
	w.links.Sample(id, 2*time.Second)
	w.dead[id] = true
	w.monitor.OnMissed(w, &env.Missed{Peer: id})
	began := w.Now()
	for len(w.found) == 0 {
		w.pass(step)
	}
	if took := w.Now().Sub(began); took > 5*time.Second {
		t.Errorf("it was found dead after %v", took)
	}
}

// listener counts how often neighbors say something about themselves.
type listener struct {
	*town
	heard int
}

func (l *listener) Emit(ev env.Event) {
	if _, ok := ev.(*env.Described); ok {
		l.heard++
	}
}

// Its events would drown those about other neighbors.
func TestANeighborThatTalksTooMuchIsHeardOnce(t *testing.T) {
	l := &listener{town: newTown()}
	id := l.settle("talker")
	l.pass(time.Second)
	for i := range uint32(100) {
		l.monitor.OnBeaconAck(l, id, &wire.BeaconAck{AttributesEdition: i + 1})
	}
	if l.heard != 1 {
		t.Errorf("heard %d times", l.heard)
	}
}
