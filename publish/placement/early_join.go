package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A join must not take longer because the overlay holds many objects. If a hand-over is not done
// quickly, this node sends the joining node a notice of what is still to come.
// Once the notice is confirmed, the join proceeds. The new member reports no object absent until
// the transfers have finished (pointers.Transfers.Incomplete).

const (
	// fewPointers fill about two packets. A notice must not queue behind more on a slow link.
	fewPointers = 8
	// noticeDelay is how long a join waits for the hand-over of a few pointers.
	noticeDelay = 500 * time.Millisecond
	// noticeInterval is the interval at which a notice is repeated.
	noticeInterval = time.Second
	// lateHandOverTimeout limits a hand-over that continues after the join.
	lateHandOverTimeout = 10 * time.Minute
)

// allowEarlyJoin schedules the first notice of a hand-over that has just begun.
func (ho *handOvers) allowEarlyJoin(e env.Env, h *handOver) {
	if h.to.IsZero() {
		return
	}
	h.early, h.noticeAt = true, e.Now().Add(noticeDelay)
	to := ho.holders.find(h.to)
	longQueue := to != nil && len(to.queue) > fewPointers
	if !h.cursor.Done() || longQueue {
		h.noticeAt = e.Now()
		ho.sendNotice(e, h)
	}
}

// sendNotice tells the joining node, if that is due, that the hand-over continues.
func (ho *handOvers) sendNotice(e env.Env, h *handOver) {
	if h.noticeAt <= e.Now() {
		m := &wire.Refresh{HandingOver: true}
		if h.notice == 0 {
			h.notice = e.Rand().Uint64() | 1
		}
		if !h.released {
			m.Seq = h.notice
		}
		e.Send(h.to, m)
		h.noticeAt = e.Now().Add(noticeInterval)
	}
	ho.timers.arm(e, timerSweep, h.noticeAt)
}

// onNoticeConfirmed lets the join of a node proceed if seq confirms a notice to it.
func (ho *handOvers) onNoticeConfirmed(e env.Env, from idspace.ID, seq uint64) {
	i := slices.IndexFunc(ho.all, func(h *handOver) bool { return h.to == from && h.notice == seq })
	if seq == 0 || i < 0 || ho.all[i].released {
		return
	}
	h := ho.all[i]
	h.released, h.deadline = true, e.Now().Add(lateHandOverTimeout)
	e.Post(&env.HandedOver{To: from})
	ho.endFinished(e)
}

// onNotice records what a neighbor says is still on its way to this node. Only a joining node
// accepts the announcement of a new transfer.
func (ho *handOvers) onNotice(e env.Env, from idspace.ID, m *wire.Refresh) {
	t, joining := wire.ServerRefTo(from), !ho.tables.Phase.Joined()
	switch {
	case m.HandedOver:
		ho.store.Awaited.Received(t, e.Now())
	case m.HandingOver && (joining || ho.store.Awaited.Awaits(t, e.Now())):
		ho.store.Awaited.Await(t, e.Now())
	}
}
