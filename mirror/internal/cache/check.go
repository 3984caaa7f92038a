package cache

import (
	"maps"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// check accepts a part that was written, or has it sent again.
func (g *gathering) check(i int, senders []peer.ID) error {
	if i+1 == blobs.Parts(g.size) {
		return g.checkLast(i, senders)
	}
	is, said := g.download.State(), g.said(i, senders)
	agree, with := true, true // with each other, and with the bytes
	for _, a := range said {  // unordered: all have to agree
		with = with && a == is
		for _, b := range said { // unordered: as above
			agree = agree && a == b
		}
	}
	own, known := said[senders[0]]
	switch {
	case with:
		g.download.Accept()
		return nil
	case len(senders) == 1 && known && own != is: // it contradicts itself
		g.blame(senders[0])
		return g.again(i)
	case agree && !g.wasLost(i):
		return g.again(i)
	case !agree && g.settle():
		return g.check(i, senders)
	}
	return g.askOriginWhoIsRight(i, senders)
}

// checkLast is check for the last part.
func (g *gathering) checkLast(i int, senders []peer.ID) error {
	if g.download.Right() {
		g.download.Accept()
		return nil
	}
	if g.wasLost(i) { // what is before it is wrong
		return blobs.ErrWrong
	}
	if i == 0 && len(senders) == 1 && senders[0] != unknown {
		g.blame(senders[0])
	}
	g.dropAll(senders)
	return g.again(i)
}

// dropAll has those who have sent a part send no more.
func (g *gathering) dropAll(senders []peer.ID) {
	for _, p := range senders {
		if p != unknown {
			g.drop(p)
		}
	}
}

// again has a part be sent again.
func (g *gathering) again(i int) error {
	err := g.download.Back(i)
	g.change(func() {
		g.at, g.lost[i] = i, true
		maps.DeleteFunc(g.parts, func(j int, p *part) bool { return j == i || p.from > g.span(j).from })
	})
	return err
}

func (g *gathering) wasLost(i int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lost[i]
}

// settle finds out which of the complete lists are wrong. It reports whether there were any.
func (g *gathering) settle() (found bool) {
	all := slices.DeleteFunc(g.all(), func(l *list) bool { return l.Len() < blobs.Parts(g.size)-1 })
	for i, a := range all {
		for _, b := range all[:i] {
			last := a.LastDifference(b.States)
			for _, l := range []*list{a, b} { // both have to send the part after it
				if last > 0 && g.mayBeAsked(l.who.ID) {
					_, right := g.proves(l, last)
					found = found || !right
				}
			}
		}
	}
	return found
}

// askOriginWhoIsRight gets a part from the origin, and drops those who say otherwise. If the origin
// does not answer, another machine has to send the part.
func (g *gathering) askOriginWhoIsRight(i int, senders []peer.ID) error {
	was := g.download.State()
	if err := g.again(i); err != nil {
		return err
	}
	right, err := g.fromOrigin(g.span(i))
	if err != nil {
		g.dropAll(senders)
		return nil
	}
	if _, err := g.download.Try(right); err != nil {
		return err
	}
	is := g.download.State()
	g.download.Accept()
	if len(senders) == 1 && senders[0] != unknown && was != is {
		g.blame(senders[0])
	}
	for p, state := range g.said(i, senders) { // unordered: each for itself
		if state != is {
			g.blame(p)
		}
	}
	return nil
}
