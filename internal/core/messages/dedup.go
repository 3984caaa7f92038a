package messages

import (
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Duplicate detection: a hop that gets no acknowledgement retransmits a message, and the copy may
// arrive long after the original was delivered. So this node keeps the IDs of received messages for
// longer than a copy can be in transit. After a restart, or if high load has forced it to evict IDs
// early, it cannot tell whether an old message is a duplicate. It then refuses old retransmitted
// messages, and their senders are told that they may have been delivered.

// seenSet holds the IDs of the messages received by this node, in two generations. The ID is the
// race number of a raced message, and the call number otherwise.
//
// Invariant: latest and older together contain every message received after since, and each has at
// most size entries.
type seenSet struct {
	size          int
	latest, older map[messageID]struct{}
	began         mono.Time // when the generation latest was started
	since         mono.Time
}

// messageID is a call or race number as a byte array. A map needs 13 to 20 bytes per entry with
// this key type, and 24 to 36 with uint64.
type messageID [8]byte

const (
	// maxTransitTime is the longest time for which a copy of a message can be in transit.
	maxTransitTime = 2*time.Minute + transitMargin
	// transitMargin allows for time on the wire. Hops subtract from a message's deadline only the time
	// for which they hold it.
	transitMargin = time.Second
	// maxIdleEntries is the number of IDs that an idle node may keep indefinitely (up to 160 kB).
	maxIdleEntries = 8192
)

var rotateTimer = env.TimerKey{Machine: env.Messages, What: timerRotate}

// add records a message ID. It returns false if the ID is already in the set.
func (t *seenSet) add(e env.Env, id uint64) bool {
	var n messageID
	binary.NativeEndian.PutUint64(n[:], id)
	_, latest := t.latest[n]
	_, older := t.older[n]
	if latest || older {
		return false
	}
	if len(t.latest) >= t.size {
		t.rotate(e)
	}
	if t.latest == nil {
		t.latest = make(map[messageID]struct{})
	}
	t.latest[n] = struct{}{}
	if len(t.latest) == maxIdleEntries {
		e.SetTimer(rotateTimer, maxTransitTime)
	}
	return true
}

// rotate discards the older generation and starts a new one. If IDs remain, it schedules the next
// rotation for when no copies of those messages can arrive any more.
func (t *seenSet) rotate(e env.Env) {
	t.older, t.latest = t.latest, nil
	t.since, t.began = t.began, e.Now()
	if t.older != nil {
		e.SetTimer(rotateTimer, maxTransitTime)
	}
}

// Start must be called once, before any message arrives. It records that messages received before
// now, in an earlier run, are unknown.
func (c *Carrier) Start(e env.Env) { c.seen.since, c.seen.began = e.Now(), e.Now() }

// mayBeDuplicate reports whether r, which is not in the seen set, may nevertheless have been
// delivered here: it is a retransmission, and was first sent before the period that the set covers.
func (c *Carrier) mayBeDuplicate(e env.Env, r *wire.Routed) bool {
	if !r.Resent {
		return false
	}
	m, err := wire.Unpack(r.Body, new(wire.AppMessage))
	if err != nil || m.LifeMs == 0 {
		return false
	}
	age := time.Duration(m.LifeMs)*time.Millisecond - time.Duration(r.DeadlineMs)*time.Millisecond
	return e.Now().Add(-age - transitMargin).Before(c.seen.since)
}
