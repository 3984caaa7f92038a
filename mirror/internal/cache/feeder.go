package cache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// queued is how many parts a machine is asked for at once, so that it never waits.
	queued = 2
	// piece is how much of a part is passed on at once, in bytes.
	piece = 32 << 10
	// haste is how long the next part may always take. Then another machine may be faster.
	haste = 200 * time.Millisecond
	// maxLate is how often others may be faster before a machine is not asked any more.
	maxLate = 2
)

// feeder is a machine that sends parts of a file.
type feeder struct {
	*link
	want  span           // what it was asked for first
	first *http.Response // its answer, if it is here
	took  time.Duration  // for the last part
	late  int            // how often another one was faster
}

// start has a machine send parts, beginning with those that it was asked for.
func (g *gathering) start(f *feeder, asked ...*part) {
	g.change(func() {
		g.feeders[f] = struct{}{}
		for _, p := range asked {
			g.parts[int(p.from/blobs.PartSize)] = p
		}
	})
	g.jobs.Go(func() {
		defer context.AfterFunc(g.ctx, f.close)()
		err := g.feed(f, asked)
		f.close()
		g.gone(f)
		if g.ctx.Err() == nil && !errors.Is(err, errNotNow) && f.took == 0 { // else it may go on later
			g.fail(f.peer)
		}
	})
}

// feed receives parts from a machine for as long as some are missing.
func (g *gathering) feed(f *feeder, asked []*part) error {
	pause := stallTime * time.Duration(1+f.hops)
	stalled := time.AfterFunc(pause, func() { g.drop(f.peer) })
	defer stalled.Stop()
	for {
		for len(asked) < queued {
			p := g.take(f)
			if p == nil && len(asked) > 0 {
				break
			}
			if p == nil {
				stalled.Stop()
				if err := g.await(func() bool { p = g.next(f); return p != nil }); err != nil {
					return err
				}
			}
			stalled.Reset(pause)
			if err := g.request(f.link, "", p.span); err != nil {
				return err
			}
			asked = append(asked, p)
		}
		began := time.Now()
		if err := g.receivePart(f, asked[0], func() { stalled.Reset(pause) }); err != nil {
			return err
		}
		f.took, asked = time.Since(began), asked[1:]
	}
}

// receivePart receives the next part.
func (g *gathering) receivePart(f *feeder, p *part, alive func()) (err error) {
	answer, says := f.first, f.about
	if f.first = nil; answer == nil {
		if answer, err = f.answer(); err == nil {
			says, err = aboutFile(answer)
		}
		if err != nil {
			return err
		}
	}
	if size := p.to - p.from; answer.ContentLength != size || says.size != g.size {
		return fmt.Errorf("%d of %d bytes, not %d of %d", answer.ContentLength, says.size, size, g.size)
	}
	g.change(func() { p.since = time.Now() })
	count := g.counter(f.peer)
	data, atLeast := make([]byte, p.to-p.from), piece
	if !f.whole { // others may wait for each byte
		atLeast = 1
	}
	for have := 0; have < len(data); {
		n, err := io.ReadAtLeast(answer.Body, data[have:], min(atLeast, len(data)-have))
		count.Add(float64(n))
		have += n
		g.change(func() { p.data = data[:have] })
		if err != nil {
			return err
		}
		alive()
	}
	return nil
}

// take returns the next part that a machine should send, or nil if there is none now.
func (g *gathering) take(f *feeder) *part {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.next(f)
}

// next is take for callers with the lock. If a machine has nothing to do, it takes over the next
// part from one that is slower.
func (g *gathering) next(f *feeder) *part {
	count := blobs.Parts(g.size)
	for i := g.at; i < min(count, g.at+g.ahead()); i++ {
		if g.parts[i] == nil && (g.span(i).to > g.download.Before() || g.lost[i]) {
			return g.give(i, f)
		}
	}
	p := g.parts[g.at]
	if p == nil || p.by == f || p.from+int64(len(p.data)) == p.to || time.Since(p.since) < max(haste, 3*f.took) {
		return nil
	}
	if p.by.late++; p.by.late == maxLate {
		p.by.close()
	}
	return g.give(g.at, f)
}

// give has a machine send a part, or what is missing of it.
func (g *gathering) give(i int, f *feeder) *part {
	p := &part{span: g.span(i), by: f, since: time.Now()}
	p.from = max(p.from, min(g.download.Have(), p.to))
	g.parts[i] = p
	return p
}

// gone gives back what a machine was to send.
func (g *gathering) gone(f *feeder) {
	g.change(func() {
		delete(g.feeders, f)
		for i, p := range g.parts { // unordered: each for itself
			if p.by == f && p.from+int64(len(p.data)) < p.to {
				delete(g.parts, i)
			}
		}
	})
}
