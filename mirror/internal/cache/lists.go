package cache

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// The lists of the machines are compared, as the package comment says.

const (
	// maxLists is how many machines are asked for their lists.
	maxLists = 3
	// listTime is how long a machine may take to say its next state, when others have it.
	listTime = 500 * time.Millisecond
)

// list is a machine's list of states.
type list struct {
	*blobs.States
	who  peer.AddrInfo
	stop context.CancelFunc
}

// askForLists asks machines for their lists, the first feeder too. It returns that one's. While the
// file is new, only those are asked that were found to be busy: to connect to others takes time.
func (g *gathering) askForLists(first peer.ID) (own *list) {
	g.search.mu.Lock()
	near := slices.Clone(g.known)
	g.search.mu.Unlock()
	at := slices.IndexFunc(near, func(p peer.AddrInfo) bool { return p.ID == first })
	own = g.askForList(near[at])
	if !g.whole {
		near = near[:at+1]
	}
	for _, who := range slices.Delete(near, at, at+1) {
		g.askForList(who)
	}
	return own
}

func (g *gathering) askForList(who peer.AddrInfo) *list {
	ctx, stop := context.WithCancel(g.ctx)
	from := &list{blobs.NewStates(), who, stop}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.mayBeAsked(who.ID) || len(g.lists) == maxLists {
		stop()
		return nil
	}
	g.lists[who.ID] = from
	g.jobs.Go(func() {
		if err := g.readList(ctx, from); err != nil {
			from.End(err)
			g.forget(from)
		}
	})
	return from
}

// readList reads a list as it grows. Then the machine may send parts, too.
func (g *gathering) readList(ctx context.Context, from *list) error {
	l, answer, err := g.open(ctx, from.who, statesPath, span{g.download.Have(), g.size})
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, l.close)()
	if l.size != g.size {
		l.close()
		return fmt.Errorf("it has %d bytes there", l.size)
	}
	for range blobs.Parts(g.size) - 1 {
		var next blobs.State
		if _, err := io.ReadFull(answer.Body, next[:]); err != nil {
			l.close()
			return err
		}
		from.Add(next)
	}
	g.offerHelp(l)
	return nil
}

// offerHelp has another machine send parts, if it has the whole file and is as near as the first.
func (g *gathering) offerHelp(l *link) {
	g.mu.Lock()
	helps := l.whole && len(g.feeders) < maxFeeders
	for f := range g.feeders { // unordered: all have to agree
		helps = helps && f.whole && f.peer != l.peer && (!g.inZone(f.peer) || g.inZone(l.peer))
	}
	g.mu.Unlock()
	if !helps {
		l.close()
		return
	}
	g.start(&feeder{link: l})
}

// forget removes a list.
func (g *gathering) forget(from *list) {
	from.stop()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lists[from.who.ID] == from {
		delete(g.lists, from.who.ID)
	}
}

// all returns the lists.
func (g *gathering) all() []*list {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.SortedFunc(maps.Values(g.lists), func(a, b *list) int { return strings.Compare(string(a.who.ID), string(b.who.ID)) })
}

// said returns what the lists say about the state after a part. Those that do not say it in time
// are forgotten. While the file is new, one machine beside the senders is enough: many may wait for
// this one.
func (g *gathering) said(i int, senders []peer.ID) map[peer.ID]blobs.State {
	ctx, cancel := context.WithTimeout(g.ctx, listTime)
	defer cancel()
	said, enough := map[peer.ID]blobs.State{}, false
	all := g.all()
	slices.SortStableFunc(all, func(a, b *list) int { return b.Len() - a.Len() })
	for _, from := range all {
		sender := slices.Contains(senders, from.who.ID)
		if from.Len() <= i && !g.whole && (sender || enough) {
			continue
		}
		if state, err := from.After(ctx, i+1); err == nil {
			said[from.who.ID], enough = state, enough || !sender
		} else {
			g.forget(from)
		}
	}
	return said
}

// proves has a machine send the part after one of its states, and reports whether the part leads to
// the next state. It returns the part, too.
func (g *gathering) proves(from *list, i int) ([]byte, bool) {
	ctx, cancel := context.WithTimeout(g.ctx, askTime)
	defer cancel()
	_, err := from.After(ctx, blobs.Parts(g.size)-1)
	var data []byte
	if err == nil {
		data, err = g.single(ctx, from.who, g.span(i))
	}
	if err != nil {
		g.drop(from.who.ID)
		return nil, false
	}
	if !from.Leads(i, data, g.size, g.digest) {
		g.blame(from.who.ID)
		return nil, false
	}
	return data, true
}

// single gets a single part from a machine.
func (g *gathering) single(ctx context.Context, who peer.AddrInfo, want span) ([]byte, error) {
	l, answer, err := g.open(ctx, who, singlePath, want)
	if err != nil {
		return nil, err
	}
	defer l.close()
	defer context.AfterFunc(ctx, l.close)()
	data := make([]byte, want.to-want.from)
	n, err := io.ReadFull(answer.Body, data)
	g.counter(who.ID).Add(float64(n))
	return data, err
}

// drop has a machine send no more of the file.
func (g *gathering) drop(p peer.ID) {
	g.fail(p)
	g.mu.Lock()
	from := g.lists[p]
	for f := range g.feeders { // unordered: there is one
		if f.peer == p {
			f.close()
		}
	}
	g.mu.Unlock()
	if from != nil {
		g.forget(from)
	}
}

// blame drops a machine that has sent something wrong. Its parts that wait are thrown away, but for
// those that another list confirms.
func (g *gathering) blame(p peer.ID) {
	logger.Warnw("a machine has sent wrong bytes of a file, or a wrong list of its parts", "sha256", g.digest, "peer", p)
	g.wrong.note(p)
	g.drop(p)
	others := g.all()
	g.change(func() {
		for i, waits := range g.parts { // unordered: each for itself
			confirms := func(l *list) bool { return l.Leads(i, waits.data, g.size, g.digest) }
			if waits.by.peer == p && !slices.ContainsFunc(others, confirms) {
				delete(g.parts, i)
			}
		}
	})
}
