package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// holder is a neighbor that stores pointers for this node, or is about to.
type holder struct {
	peer     idspace.ID
	branches []*pointers.Branch // those to it; an empty one stays until the neighbor was told
	queue    []*pendingSend
	waits    mono.Time       // the queue is not sent before; forever: until releaseGathered
	headers  []pendingHeader // they are sent before the queue
	flight   *flight         // what was sent and not confirmed; nil: nothing
	toldAt   mono.Time       // when it was last told digests
	tellAt   mono.Time       // when it is told again
	dead     []byte          // references of servers that it is to hear are dead
	handed   uint64          // the generation of the peer that was handed what it took over by joining
	differs  bool            // it lacked something while more was under way: it is told digests after that
}

func (pl *Placer) searchHolder(peer idspace.ID) (at int, found bool) {
	return slices.BinarySearchFunc(pl.holders, peer, func(h *holder, id idspace.ID) int { return idspace.Compare(h.peer, id) })
}

// holder returns what is known of a holder, new if it is none yet.
func (pl *Placer) holder(peer idspace.ID) *holder {
	at, found := pl.searchHolder(peer)
	if !found {
		pl.holders = slices.Insert(pl.holders, at, &holder{peer: peer, tellAt: forever})
	}
	return pl.holders[at]
}

// findHolder returns what is known of a holder, nil if it is none.
func (pl *Placer) findHolder(peer idspace.ID) *holder {
	if at, found := pl.searchHolder(peer); found {
		return pl.holders[at]
	}
	return nil
}

// addBranch notes a branch that goes out and was empty. It may be known still.
func (pl *Placer) addBranch(b *pointers.Branch) {
	if h := pl.holder(b.Peer); !slices.Contains(h.branches, b) {
		h.branches = append(h.branches, b)
	}
}

// oneBranchPerPeer lists one outgoing branch of a server to each neighbor that has one which fits.
func oneBranchPerPeer(sv *pointers.Server, fits func(*pointers.Branch) bool) (list []*pointers.Branch) {
	for _, b := range sv.Branches() {
		if b.Out && fits(b) && !slices.ContainsFunc(list, func(o *pointers.Branch) bool { return o.Peer == b.Peer }) {
			list = append(list, b)
		}
	}
	return list
}

// enqueue has a pointer sent to where it was placed.
func (pl *Placer) enqueue(l pointers.Placement) {
	b := l.CurrentBranch()
	if b == nil || !b.Out {
		return
	}
	h := pl.holder(b.Peer)
	switch {
	case !pl.gathering:
		h.waits = 0
	case h.waits > 0 || len(h.queue) == 0:
		h.waits = forever
	}
	h.add(pl.makePending(l), false)
}

// enqueueLater has it sent within a second. A server's objects are often published together, and
// nobody waits for copies beside their paths. A copy that was never sent need not be if it belongs
// elsewhere by then, which is frequent while tables fill.
func (pl *Placer) enqueueLater(e env.Env, l pointers.Placement) {
	b := l.CurrentBranch()
	if b == nil || !b.Out {
		return
	}
	h := pl.holder(b.Peer)
	if len(h.queue) == 0 {
		h.waits = e.Now().Add(gather)
		pl.arm(e, timerHolders, h.waits)
	}
	h.add(pl.makePending(l), b.Copy != wire.Copy_COPY_PATH)
}

// add puts x into the queue unless it is there.
func (h *holder) add(x *pendingSend, unsent bool) {
	if !x.queued {
		x.queued, x.unsent = true, unsent
		x.Branch().Unsent++
		h.queue = append(h.queue, x)
	}
}

// flush sends as much of what is queued as there is room for. Neighbors whose branch has become
// empty are told, or it would never be forgotten.
func (pl *Placer) flush(e env.Env) {
	e = pl.dialing(e)
	for _, h := range pl.holders {
		for before := -1; before != len(h.queue)+len(h.headers) && pl.mayFlush(e, h); {
			before = len(h.queue) + len(h.headers)
			pl.sendQueued(e, h)
		}
		if len(h.dead) > 0 {
			e.Send(h.peer, &wire.Refresh{Dead: h.dead})
			h.dead = nil
		}
	}
	for _, b := range pl.Store.Emptied() {
		pl.tellSoon(e, pl.holder(b.Peer))
	}
}

func (pl *Placer) mayFlush(e env.Env, h *holder) bool {
	return (len(h.queue) > 0 && h.waits <= e.Now() || len(h.headers) > 0) && pl.room(h) >= pl.minRoom(h)
}

// tellNews has a holder told new digests within half a period, or three times that for a server
// that reveals few tokens. So the news of several servers travel together.
func (pl *Placer) tellNews(e env.Env, h *holder, fewTokens bool) {
	wait := lease.Period / 2
	if fewTokens {
		wait *= 3
	}
	pl.tellFrom(e, h, max(e.Now().Add(gather), h.toldAt.Add(wait)))
}

// tellSoon has a holder told within a second: it stores something else than it should.
func (pl *Placer) tellSoon(e env.Env, h *holder) {
	pl.tellFrom(e, h, max(e.Now().Add(gather), h.toldAt.Add(gather)))
}

// tellFrom has a holder told at the given time, or earlier if that is planned.
func (pl *Placer) tellFrom(e env.Env, h *holder, at mono.Time) {
	h.tellAt = min(h.tellAt, at)
	pl.arm(e, timerHolders, h.tellAt)
}

// tellAgain tells a holder soon of all its branches. It may have forgotten them: it joins again,
// or it is a router of this client, which was cut off for minutes.
func (pl *Placer) tellAgain(e env.Env, h *holder) {
	for _, b := range h.branches {
		b.Changed = true
	}
	pl.tellSoon(e, h)
}

// onHolders tells digests that are due, asks again for confirmations that did not come, and
// forgets neighbors that store nothing for this node any more.
func (pl *Placer) onHolders(e env.Env) {
	now, next := e.Now(), forever
	for _, h := range pl.holders {
		if h.tellAt <= now {
			pl.tellDigests(e, h)
		}
		if f := h.flight; f != nil && f.until <= now {
			pl.confirmAgain(e, h)
		}
		if next = min(next, h.tellAt); h.flight != nil {
			next = min(next, h.flight.until)
		}
		if len(h.queue) > 0 && h.waits > now {
			next = min(next, h.waits)
		}
	}
	pl.holders = slices.DeleteFunc(pl.holders, func(h *holder) bool {
		return len(h.branches)+len(h.queue)+len(h.headers) == 0 && h.flight == nil
	})
	if next < forever {
		pl.arm(e, timerHolders, next)
	}
	pl.endHandOvers(e)
	pl.endCopyWaits(e)
}

// tellDigests sends the digests of all branches that the holder does not know yet, and forgets
// empty branches. A branch with pointers that wait in the queue would differ: its turn comes when
// they were sent.
func (pl *Placer) tellDigests(e env.Env, h *holder) {
	h.toldAt, h.tellAt = e.Now(), forever
	if link := pl.Links.Link(h.peer); link != nil && len(h.branches) > 0 && e.Now().Sub(link.Heard) > maxSilence {
		e.Post(&env.Unheard{Peer: h.peer})
	}
	var news []byte
	for _, b := range slices.Clone(h.branches) {
		if !pl.hasNews(e, b) || b.Unsent > 0 && b.Len() > 0 {
			continue
		}
		if news = pl.appendDigest(e, news, b); len(news) >= maxNews {
			e.Send(h.peer, &wire.Refresh{Branches: news})
			news = nil
		}
		if b.Len() == 0 {
			h.branches = slices.DeleteFunc(h.branches, func(o *pointers.Branch) bool { return o == b })
			pl.Store.ForgetBranch(b)
		}
	}
	if len(news) > 0 {
		e.Send(h.peer, &wire.Refresh{Branches: news})
	}
}

// maxSilence is how long a holder may be silent before it is asked whether it lives. Digests that
// agree are not answered, and pointers at a dead node are not found.
const maxSilence = lease.Period * 3 / 2

// maxNews is how many bytes of digests go into one message: half of what may.
const maxNews = wire.MaxBranches * wire.BranchSize / 2

// hasNews reports whether the peer of a branch does not know its digest or the server's newest
// token. Of a server that was silent for too long there is no news.
func (pl *Placer) hasNews(e env.Env, b *pointers.Branch) bool {
	index, _, ok := b.Server.Lease.Newest()
	if b.Len() == 0 {
		return true
	}
	return ok && pl.tokenAge(e, b.Server) < lease.PointerLife(b.Server.Seldom()) && (b.Changed || b.ToldToken != index+1)
}

// appendDigest packs the digest of a branch, and notes that the peer was told.
func (pl *Placer) appendDigest(e env.Env, packed []byte, b *pointers.Branch) []byte {
	index, token, _ := b.Server.Lease.Newest()
	b.ToldToken, b.Changed = index+1, false
	count, sum := b.Digest()
	return wire.AppendBranch(packed, wire.Branch{
		Server: wire.ServerRefTo(b.Server.ID), Copy: b.Copy, Count: count, Sum: sum, Index: index, Token: token,
		Age: pl.tokenAge(e, b.Server), Seldom: b.Server.Seldom(), Coord: pl.coordOf(b.Server),
	})
}
