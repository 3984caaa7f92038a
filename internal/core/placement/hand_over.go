package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// handOver brings a node the pointers that belong there since it was inserted.
type handOver struct {
	to         idspace.ID // zero: to the heirs of this node, which leaves
	generation uint64     // of the node: it grows with each restart
	repeated   bool       // this generation was handed everything before
	at         pointers.Cursor
	until      mono.Time
}

// OnHandOver brings a node what belongs there since it was inserted, or brings this node's
// pointers to its heirs when it leaves (JSAC §III-C). It posts HandedOver when all of that has
// arrived, or after giveUp. Pointers that the node was sent before are sent again, but only once
// per generation: it has lost them if it was restarted, but any node can claim to join again.
func (pl *Placer) OnHandOver(e env.Env, m *env.HandOver) {
	i := slices.IndexFunc(pl.handOvers, func(h *handOver) bool { return h.to == m.To })
	if i < 0 {
		i = len(pl.handOvers)
		pl.handOvers = append(pl.handOvers, nil)
	}
	h := &handOver{to: m.To, generation: m.Generation, at: pl.Store.End(), until: e.Now().Add(giveUp)}
	pl.handOvers[i] = h
	if m.To.IsZero() && !pl.frozen {
		pl.frozen = true
		pl.confirmCopies(e)
	}
	if to := pl.findHolder(m.To); to != nil && to.handed == m.Generation && m.Generation != 0 {
		h.repeated = true
		pl.tellAgain(e, to)
	} else if to != nil {
		for _, b := range to.branches {
			b.Known = pointers.Introduction{}
		}
	}
	if pl.handOverPortion(e, h); !h.at.Done() {
		pl.arm(e, timerSweep, e.Now().Add(pause))
	}
	pl.flush(e)
	pl.endHandOvers(e)
}

// handOverPortion looks at the next portion of pointers.
func (pl *Placer) handOverPortion(e env.Env, h *handOver) {
	for budget := swept; budget > 0; budget-- {
		p := pl.Store.Before(&h.at)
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
			case pl.isOldTombstone(e, p):
				pl.Store.RemovePlacement(l)
			default:
				pl.enqueue(l)
			}
		}
	}
}

// endHandOvers ends the hand-overs that have nothing under way any more, or no time left.
func (pl *Placer) endHandOvers(e env.Env) {
	for _, h := range slices.Clone(pl.handOvers) {
		done := h.at.Done() && !pl.isBusy(h)
		if to := pl.findHolder(h.to); done && to != nil {
			to.handed = h.generation
		}
		if done || e.Now() >= h.until {
			pl.endHandOver(e, h)
		}
	}
	for _, h := range pl.handOvers {
		pl.arm(e, timerSweep, h.until)
	}
}

// isBusy reports whether pointers of a hand-over are still to be sent or confirmed.
func (pl *Placer) isBusy(h *handOver) bool {
	return slices.ContainsFunc(pl.holders, func(to *holder) bool {
		return (to.peer == h.to || h.to.IsZero()) && (len(to.queue) > 0 || to.flight != nil)
	})
}

func (pl *Placer) endHandOver(e env.Env, h *handOver) {
	pl.handOvers = slices.DeleteFunc(pl.handOvers, func(o *handOver) bool { return o == h })
	e.Post(&env.HandedOver{To: h.to})
}
