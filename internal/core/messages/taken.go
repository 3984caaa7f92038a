package messages

import (
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A hop that gets no acknowledgement sends a copy of a message. The copy may come when the
// application has long had the message. So this node remembers all messages that have ended here
// for longer than a copy can travel. If so many come that it has to forget some earlier, or if it
// was started again, it cannot tell whether an old message is a copy. Then it handles no message
// that was sent more than once, and its sender hears that it may have been delivered.

// taken remembers the messages that have ended here: raced ones by their race, others by their
// call.
//
// Invariant: latest and older have all that have ended here after since, each at most size.
type taken struct {
	size          int
	latest, older map[number]struct{}
	began         mono.Time // latest has all that have come after it
	since         mono.Time
}

// number is a call or race as bytes. So a map takes 13 to 20 bytes for each. If its keys are of
// type uint64, it takes 24 to 36.
type number [8]byte

const (
	// longestTravel is how long a copy of a message may be under way.
	longestTravel = 2*time.Minute + uncounted
	// uncounted is what the way of a message may take beyond the time for which nodes have kept it,
	// which is all that they count.
	uncounted = time.Second
	// fewTaken is how many messages an idle node may remember for good: they take up to 160 kB.
	fewTaken = 8192
)

var takenTimer = env.TimerKey{Machine: env.Messages, What: timerTaken}

// add notes a message. It returns false if the message was noted before.
func (t *taken) add(e env.Env, id uint64) bool {
	var n number
	binary.NativeEndian.PutUint64(n[:], id)
	_, latest := t.latest[n]
	_, older := t.older[n]
	if latest || older {
		return false
	}
	if len(t.latest) >= t.size {
		t.forget(e)
	}
	if t.latest == nil {
		t.latest = make(map[number]struct{})
	}
	if t.latest[n] = struct{}{}; len(t.latest) == fewTaken {
		e.SetTimer(takenTimer, longestTravel)
	}
	return true
}

// forget forgets the older messages. While any are left, it does so again when no copy of them can
// come.
func (t *taken) forget(e env.Env) {
	t.older, t.latest = t.latest, nil
	t.since, t.began = t.began, e.Now()
	if t.older != nil {
		e.SetTimer(takenTimer, longestTravel)
	}
}

// Start is called once, before any message comes. What has ended here before is not known.
func (c *Carrier) Start(e env.Env) { c.taken.since, c.taken.began = e.Now(), e.Now() }

// mayBeCopy reports whether a message that is not remembered may have ended here all the same.
func (c *Carrier) mayBeCopy(e env.Env, r *wire.Routed) bool {
	if !r.Resent {
		return false
	}
	m, err := wire.Unpack(r.Body, new(wire.AppMessage))
	if err != nil || m.LifeMs == 0 {
		return false
	}
	age := time.Duration(m.LifeMs)*time.Millisecond - time.Duration(r.DeadlineMs)*time.Millisecond
	return e.Now().Add(-age - uncounted).Before(c.taken.since)
}
