package messages

import (
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Duplicate detection: a hop that gets no acknowledgement retransmits a message, and the copy may
// arrive long after the original was delivered. So this node keeps the IDs of received messages for
// longer than a copy can be in transit.
//
// Old IDs are lost in a restart, or evicted early under high load. This node then cannot tell
// whether an old retransmitted message is a duplicate, and refuses it. The sender is told that the
// message may have been delivered.

// seenSet holds the IDs of the messages that this node has received, to detect duplicates. It keeps
// two generations of IDs, so that old ones can be discarded in bulk. A message's ID is its call
// number, or AppMessage.Race if the message was sent as several parallel copies.
//
// Invariant: the maps latest and older together contain every message received after the time
// since, and each map has at most size entries.
type seenSet struct {
	size          int
	latest, older map[messageID]struct{}
	began         mono.Time // when the map latest was started
	since         mono.Time
}

// messageID is the 64-bit ID of a message. It is a byte array to save memory: a map needs 13 to 20
// bytes per entry with this key type, but 24 to 36 bytes with uint64.
type messageID [8]byte

const (
	// maxTransitTime is the longest time for which a copy of a message can be in transit.
	maxTransitTime = maxEnvelopeTTL + transitMargin
	// transitMargin allows for the time that a message spends on the wire. A message's remaining
	// lifetime does not reflect this time, because each hop subtracts only its own holding time.
	transitMargin = time.Second
	// maxIdleEntries is the number of message IDs at which a timer is started to discard them. Fewer
	// IDs take at most 20 kB, and an idle node may keep them indefinitely.
	maxIdleEntries = 1024
)

var rotateTimer = env.TimerKey{Machine: env.Messages, What: timerRotate}

func messageIDOf(id uint64) (n messageID) {
	binary.NativeEndian.PutUint64(n[:], id)
	return n
}

func (t *seenSet) has(id uint64) bool {
	_, latest := t.latest[messageIDOf(id)]
	_, older := t.older[messageIDOf(id)]
	return latest || older
}

// add records a message ID. It returns false if the ID is already in the set.
func (t *seenSet) add(e env.Env, id uint64) bool {
	if t.has(id) {
		return false
	}
	if len(t.latest) >= t.size {
		t.rotate(e)
	}
	if t.latest == nil {
		t.latest = make(map[messageID]struct{})
	}
	t.latest[messageIDOf(id)] = struct{}{}
	if len(t.latest) == maxIdleEntries {
		e.SetTimer(rotateTimer, maxTransitTime)
	}
	return true
}

// rotate discards the older generation of IDs and starts a new one. If any IDs remain, it schedules
// another rotation after maxTransitTime, when duplicates of their messages can no longer arrive.
func (t *seenSet) rotate(e env.Env) {
	t.older, t.latest = t.latest, nil
	t.since, t.began = t.began, e.Now()
	if t.older != nil {
		e.SetTimer(rotateTimer, maxTransitTime)
	}
}

// Start must be called once, before any message arrives. It records the start time for duplicate
// detection, which knows nothing of the messages received before a restart.
func (c *Carrier) Start(e env.Env) {
	c.started = e.Now()
	c.seen.since, c.seen.began = e.Now(), e.Now()
}

// mayBeDuplicate reports whether r may have been delivered here before, although its ID is not in
// c.seen. This is possible if r is a retransmission and the original is older than the period that
// c.seen covers.
func (c *Carrier) mayBeDuplicate(e env.Env, r *wire.Routed) bool {
	if !r.Resent {
		return false
	}
	m, err := wire.Unpack(r.Body, new(wire.AppMessage))
	if err != nil || m.TtlMs == 0 {
		return false
	}
	age := time.Duration(m.TtlMs)*time.Millisecond - time.Duration(r.DeadlineMs)*time.Millisecond
	return e.Now().Add(-age - transitMargin).Before(c.seen.since)
}
