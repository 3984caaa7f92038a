package cache

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// maxFeeders is how many machines send parts of one file at once.
	maxFeeders = 3
	// maxAhead is how many parts of a file may be under way, or wait in memory for the ones before
	// them. All files together have maxAheadOfAll, and one more for each.
	maxAhead      = 8
	maxAheadOfAll = 64
	// slowTime is how long the next part may take from a machine that has it. Then the origin is
	// tried.
	slowTime = 4 * time.Second
	// crawlTime is how long a part may take from a machine that receives it itself.
	crawlTime = 15 * time.Second
	// lookPause is how often those who wait look whether something is too slow.
	lookPause = 100 * time.Millisecond
)

// gathering gets a file from several machines at once. Feeders receive parts, and write adds them
// to the download one after the other.
type gathering struct {
	*search
	whole bool      // the machines have the whole file
	due   time.Time // since when a machine could have sent the next part
	began time.Time // when the next part was asked for, or the origin was tried last
	ctx   context.Context
	jobs  sync.WaitGroup

	mu      sync.Mutex
	changed chan struct{}        // closed at each change
	at      int                  // the first part that is not written
	parts   map[int]*part        // that are under way, or have arrived
	lost    map[int]bool         // parts that were here before, and were wrong
	feeders map[*feeder]struct{} // at work
	lists   map[peer.ID]*list
}

// part is a part of the file on its way to the download.
type part struct {
	span
	data  []byte // what has arrived
	by    *feeder
	since time.Time
}

// gather gets a file from a machine, and from others if that one has the whole file. The error is
// errNobody if none of them is left.
func (s *search) gather(ctx context.Context, first *feeder) error {
	ctx, stop := context.WithCancel(ctx)
	g := &gathering{
		search: s, whole: first.whole, ctx: ctx,
		changed: make(chan struct{}), at: int(s.download.Have() / blobs.PartSize),
		parts: s.arrived, lost: map[int]bool{}, feeders: map[*feeder]struct{}{}, lists: map[peer.ID]*list{},
	}
	if s.size != first.size || g.parts == nil {
		g.parts = map[int]*part{}
	}
	s.arrived, s.size = g.parts, first.size
	s.gathering.Add(1)
	defer s.gathering.Add(-1)
	defer g.jobs.Wait() // after which only parts are left that have arrived
	defer stop()
	last := blobs.Parts(g.size) - 1
	if first.whole && last > 0 {
		g.parts[last] = &part{span: g.span(last), by: first, since: time.Now()} // it comes for the proof
	}
	g.start(first, &part{span: span{first.want.from, min(first.want.to, g.size)}, by: first, since: time.Now()})
	var own *list
	if last > 0 {
		if own = g.askForLists(first.peer); own == nil { // it has sent something wrong of another file meanwhile
			return errNobody
		}
	}
	if first.whole && last > 0 {
		data, right := g.proves(own, last)
		if !right {
			return errNobody
		}
		g.change(func() { g.parts[last] = &part{span: g.span(last), data: data, by: first} })
	}
	s.noteSender(first.peer) // it has told the size
	if err := s.download.SetSize(g.size); err != nil {
		return err
	}
	if first.whole && last > 0 { // what is here from before a restart may be damaged
		if wrong, err := s.download.Differs(own.States); err != nil || wrong >= 0 && g.again(wrong) != nil {
			return errors.Join(err, errNobody)
		}
	}
	s.download.Accept()
	return g.write()
}

// ahead returns how many parts may be under way now.
func (g *gathering) ahead() int { return min(maxAhead, 1+maxAheadOfAll/int(g.gathering.Load())) }

// span returns the bytes of a part.
func (g *gathering) span(part int) span {
	return span{int64(part) * blobs.PartSize, min(int64(part+1)*blobs.PartSize, g.size)}
}

// change runs f, and wakes those who wait for a change.
func (g *gathering) change(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
	close(g.changed)
	g.changed = make(chan struct{})
}

// await waits until ready returns true, which is also asked every now and then.
func (g *gathering) await(ready func() bool) error {
	for {
		g.mu.Lock()
		ok, changed := ready(), g.changed
		g.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(lookPause):
		case <-g.ctx.Done():
			return context.Cause(g.ctx)
		}
	}
}

// errNobody says that no machine is left that sends parts.
var errNobody = errors.New("no machine sends the rest")

// write adds parts to the download until it is complete.
func (g *gathering) write() error {
	for g.download.Have() < g.size {
		i := int(g.download.Have() / blobs.PartSize)
		senders, err := g.writePart(i)
		if err == nil {
			err = g.check(i, senders)
		}
		if err != nil {
			return err
		}
		g.change(func() {
			delete(g.parts, i)
			g.at = int(g.download.Have() / blobs.PartSize)
		})
	}
	return nil
}

// unknown stands for those who have sent bytes that were here before.
const unknown peer.ID = ""

// writePart adds a part as it arrives. It returns who has sent it.
func (g *gathering) writePart(i int) (senders []peer.ID, err error) {
	end := g.span(i).to
	if g.tryAgain(i) {
		return []peer.ID{unknown}, g.download.Again()
	}
	if g.download.Have() > g.span(i).from {
		senders = append(senders, unknown)
	}
	g.due, g.began = time.Now(), time.Now()
	for g.download.Have() < end {
		fresh, sender, err := g.nextBytes(i)
		if err == nil {
			_, err = g.download.Try(fresh)
		}
		if err != nil {
			return nil, err
		}
		senders = append(senders, sender)
	}
	for _, p := range senders {
		if p != unknown {
			g.noteSender(p)
		}
	}
	return slices.Compact(senders), nil
}

// noteSender notes a machine that has a part in what is here, for when that is wrong in the end.
func (s *search) noteSender(p peer.ID) {
	if !slices.Contains(s.senders, p) {
		s.senders = append(s.senders, p)
	}
}

// nextBytes waits for the next bytes of a part. If a machine has them and is slow, they come from
// the origin, if that answers.
func (g *gathering) nextBytes(i int) (fresh []byte, sender peer.ID, err error) {
	var by *feeder
	for {
		crawls := false // the machine sends, but by drops
		err := g.await(func() bool {
			if fresh, by = g.fresh(i); by == nil || !g.couldSend(by.peer, i) {
				g.due = time.Now()
			}
			crawls = by != nil && time.Since(g.began) > crawlTime
			return len(fresh) > 0 || by == nil && len(g.feeders) == 0 || time.Since(g.due) > slowTime || crawls
		})
		switch {
		case err != nil:
			return nil, unknown, err
		case by == nil:
			return nil, unknown, errNobody
		case len(fresh) > 0 && !crawls:
			return fresh, by.peer, nil
		}
		if fresh, err = g.fromOrigin(span{g.download.Have(), g.span(i).to}); err == nil {
			g.drop(by.peer)
			return fresh, unknown, nil
		}
		g.due, g.began = time.Now(), time.Now()
	}
}

// tryAgain reports whether a part is here from before, and was not found to be wrong.
func (g *gathering) tryAgain(i int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.span(i).to <= g.download.Before() && !g.lost[i] && g.parts[i] == nil
}

// fresh returns what has arrived of a part and is not written yet, and who sends it. The caller
// holds the lock, as that of couldSend.
func (g *gathering) fresh(i int) ([]byte, *feeder) {
	p, have := g.parts[i], g.download.Have()
	if p == nil {
		return nil, nil
	}
	return p.data[min(int64(len(p.data)), have-p.from):], p.by
}

// couldSend reports whether a machine has said that it has a part.
func (g *gathering) couldSend(p peer.ID, i int) bool {
	list := g.lists[p]
	return list != nil && list.Len() >= min(i+1, blobs.Parts(g.size)-1)
}
