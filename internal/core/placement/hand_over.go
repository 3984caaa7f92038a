package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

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

// OnHandOver sends a joining node the pointers that now belong there. If this node is leaving, it
// sends its pointers to its successors instead (JSAC §III-C). It posts env.HandedOver when all
// pointers are confirmed, or after handOverTimeout, or when the joining node has confirmed that it
// expects more.
func (pl *Placer) OnHandOver(e env.Env, m *env.HandOver) {
	pl.beginHandOver(e, m)
	pl.flush(e)
	pl.endHandOvers(e)
}

// beginHandOver starts a hand-over, in place of any earlier one to the same node.
//
// A joining node may have restarted and lost the pointers that it was sent before, so these are
// resent. Any node can claim to be joining again, so they are resent only once per generation of
// that node.
func (pl *Placer) beginHandOver(e env.Env, m *env.HandOver) {
	i := slices.IndexFunc(pl.handOvers, func(h *handOver) bool { return h.to == m.To })
	if i < 0 {
		i = len(pl.handOvers)
		pl.handOvers = append(pl.handOvers, nil)
	}
	h := &handOver{to: m.To, generation: m.Generation, cursor: pl.Store.NewCursor(), deadline: e.Now().Add(handOverTimeout)}
	pl.handOvers[i] = h
	if m.To.IsZero() && !pl.frozen {
		pl.freeze()
		pl.confirmCopies(e)
	}
	if to := pl.findHolder(m.To); to != nil && to.handOverGeneration == m.Generation && m.Generation != 0 {
		h.repeated = true
		pl.refreshAll(e, to)
	} else if to != nil {
		for _, b := range to.branches {
			b.Known = pointers.ServerInfo{}
		}
	}
	if !m.To.IsZero() && pl.Store.NumRuns() > 0 {
		pl.replan(e)
		if !h.repeated {
			pl.offerAgain(m.To)
		}
	}
	pl.handOverChunk(e, h)
	if !h.cursor.Done() {
		pl.arm(e, timerSweep, e.Now().Add(chunkDelay))
	}
	pl.allowEarlyJoin(e, h)
}

// handingOver reports whether any hand-over is in progress.
func (pl *Placer) handingOver() bool { return len(pl.handOvers) > 0 }

// continueHandOvers processes the next chunk of each hand-over.
func (pl *Placer) continueHandOvers(e env.Env) (more bool) {
	for _, h := range pl.handOvers {
		pl.handOverChunk(e, h)
	}
	return slices.ContainsFunc(pl.handOvers, func(h *handOver) bool { return !h.cursor.Done() })
}

// handOverChunk visits the next chunk of stored pointers, and queues those that the hand-over h
// must transfer.
func (pl *Placer) handOverChunk(e env.Env, h *handOver) {
	for budget := sweepChunkSize; budget > 0; budget-- {
		p := pl.Store.Next(&h.cursor)
		if p == nil {
			break
		}
		pl.placeAgain(e, p)
		if h.repeated {
			continue
		}
		for _, l := range p.PlacementList() {
			switch {
			case l.Branch().Peer != h.to:
			case isOldTombstone(e, p):
				pl.Store.RemovePlacement(l)
			default:
				pl.enqueue(l)
			}
		}
	}
}

// endHandOvers ends the hand-overs that are complete or have timed out.
func (pl *Placer) endHandOvers(e env.Env) {
	for _, h := range slices.Clone(pl.handOvers) {
		done := h.cursor.Done() && !pl.isBusy(h) && (h.notice == 0 || h.released)
		if to := pl.findHolder(h.to); done && to != nil {
			to.handOverGeneration = h.generation
		}
		if done || e.Now() >= h.deadline {
			pl.endHandOver(e, h)
		} else if h.early {
			pl.sendNotice(e, h)
		}
	}
	for _, h := range pl.handOvers {
		pl.arm(e, timerSweep, h.deadline)
	}
}

// abandonHandOvers ends the hand-overs to nodes that have been removed from the tables.
func (pl *Placer) abandonHandOvers(e env.Env, removed []idspace.ID) {
	for _, h := range slices.Clone(pl.handOvers) {
		if slices.Contains(removed, h.to) {
			pl.endHandOver(e, h)
		}
	}
}

// isBusy reports whether the hand-over h still has queued or unconfirmed pointers. If this node is
// leaving, the pointers for all neighbors count, but not those for a former neighbor, which cannot
// confirm them.
func (pl *Placer) isBusy(h *handOver) bool {
	return pl.runsAreBusy(h.to) || slices.ContainsFunc(pl.holders, func(to *holder) bool {
		return (to.peer == h.to || h.to.IsZero() && pl.isNeighbor(to.peer)) && (len(to.queue) > 0 || to.flight != nil && len(to.flight.branches) > 0)
	})
}

func (pl *Placer) endHandOver(e env.Env, h *handOver) {
	pl.handOvers = slices.DeleteFunc(pl.handOvers, func(o *handOver) bool { return o == h })
	if h.notice != 0 {
		e.Send(h.to, &wire.Refresh{HandedOver: true})
	}
	if !h.released {
		e.Post(&env.HandedOver{To: h.to})
	}
}
