package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// handOvers transfers pointers to joining nodes, and to the successors when this node leaves.
//
// Invariant: there is at most one hand-over per node. Unless another replaces it, it posts
// env.HandedOver exactly once, within handOverTimeout.
type handOvers struct {
	store        *pointers.Store
	tables       *surrogate.Tables
	timers       *timers
	holders      *holders
	outbox       *outbox
	mover        *mover
	repeatOffers func(to idspace.ID)
	runsAreBusy  func(to idspace.ID) bool

	all []*handOver
}

// handOver is the state of a transfer of pointers to a node that has just joined, or to this node's
// successors when it leaves.
type handOver struct {
	to         idspace.ID // the joining node; zero if this node is leaving
	generation uint64     // of the joining node; increases with each restart
	repeated   bool       // the node was already sent everything since its last restart
	cursor     pointers.Cursor
	deadline   mono.Time

	// The remaining fields are for a hand-over that continues after the join (early_join.go).
	early    bool
	released bool      // env.HandedOver has been posted
	notice   uint64    // Refresh.Seq of the notices; 0 until one is sent
	noticeAt mono.Time // when the next notice is due
}

// begin starts a hand-over, in place of any earlier one to the same node.
//
// A joining node may have restarted and lost the pointers that it was sent before, so these are
// resent. Any node can claim to be joining again, so they are resent only once per generation of
// that node.
func (ho *handOvers) begin(e env.Env, m *env.HandOver) {
	i := slices.IndexFunc(ho.all, func(h *handOver) bool { return h.to == m.To })
	if i < 0 {
		i = len(ho.all)
		ho.all = append(ho.all, nil)
	}
	h := &handOver{to: m.To, generation: m.Generation, cursor: ho.store.NewCursor(), deadline: e.Now().Add(handOverTimeout)}
	ho.all[i] = h
	if m.To.IsZero() && !ho.mover.frozen {
		ho.mover.freeze()
		ho.holders.confirmCopies(e)
	}
	if to := ho.holders.find(m.To); to != nil && to.handOverGeneration == m.Generation && m.Generation != 0 {
		h.repeated = true
		ho.holders.refreshAll(e, to)
	} else if to != nil {
		for _, b := range to.branches {
			b.Known = pointers.ServerInfo{}
		}
	}
	if !m.To.IsZero() && ho.store.NumRuns() > 0 {
		ho.mover.replan(e)
		if !h.repeated {
			ho.repeatOffers(m.To)
		}
	}
	ho.handOverChunk(e, h)
	if !h.cursor.Done() {
		ho.timers.arm(e, timerSweep, e.Now().Add(chunkDelay))
	}
	ho.allowEarlyJoin(e, h)
}

// active reports whether any hand-over is in progress.
func (ho *handOvers) active() bool { return len(ho.all) > 0 }

// advance processes the next chunk of each hand-over.
func (ho *handOvers) advance(e env.Env) (more bool) {
	for _, h := range ho.all {
		ho.handOverChunk(e, h)
	}
	return slices.ContainsFunc(ho.all, func(h *handOver) bool { return !h.cursor.Done() })
}

// handOverChunk visits the next chunk of stored pointers, and queues those that the hand-over h
// must transfer.
func (ho *handOvers) handOverChunk(e env.Env, h *handOver) {
	for budget := sweepChunkSize; budget > 0; budget-- {
		p := ho.store.Next(&h.cursor)
		if p == nil {
			break
		}
		ho.mover.placeAgain(e, p)
		if h.repeated {
			continue
		}
		for _, l := range p.PlacementList() {
			switch {
			case l.Branch().Peer != h.to:
			case isOldTombstone(e, p):
				ho.store.RemovePlacement(l)
			default:
				ho.outbox.enqueue(l)
			}
		}
	}
}

// endFinished ends the hand-overs that are complete or have timed out.
func (ho *handOvers) endFinished(e env.Env) {
	for _, h := range slices.Clone(ho.all) {
		done := h.cursor.Done() && !ho.isBusy(h) && (h.notice == 0 || h.released)
		if to := ho.holders.find(h.to); done && to != nil {
			to.handOverGeneration = h.generation
		}
		if done || e.Now() >= h.deadline {
			ho.end(e, h)
		} else if h.early {
			ho.sendNotice(e, h)
		}
	}
	for _, h := range ho.all {
		ho.timers.arm(e, timerSweep, h.deadline)
	}
}

// abandon ends the hand-overs to nodes that have been removed from the tables.
func (ho *handOvers) abandon(e env.Env, removed []idspace.ID) {
	for _, h := range slices.Clone(ho.all) {
		if slices.Contains(removed, h.to) {
			ho.end(e, h)
		}
	}
}

// isBusy reports whether the hand-over h still has queued or unconfirmed pointers. If this node is
// leaving, the pointers for all neighbors count, but not those for a former neighbor, which cannot
// confirm them.
func (ho *handOvers) isBusy(h *handOver) bool {
	return ho.runsAreBusy(h.to) || slices.ContainsFunc(ho.holders.all, func(to *holder) bool {
		return (to.peer == h.to || (h.to.IsZero() && ho.holders.isNeighbor(to.peer))) && (len(to.queue) > 0 || (to.flight != nil && len(to.flight.branches) > 0))
	})
}

func (ho *handOvers) end(e env.Env, h *handOver) {
	ho.all = slices.DeleteFunc(ho.all, func(o *handOver) bool { return o == h })
	if h.notice != 0 {
		e.Send(h.to, &wire.Refresh{HandedOver: true})
	}
	if !h.released {
		e.Post(&env.HandedOver{To: h.to})
	}
}
