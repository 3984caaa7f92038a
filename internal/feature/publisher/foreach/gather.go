package foreach

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// flushDelay is how long partial batches wait for the next object before they are sent.
	flushDelay = 50 * time.Millisecond
	// maxFillTime is how long they wait if the input neither pauses nor fills a batch.
	maxFillTime = 2 * time.Second
	// digits is the number of results of Digit.
	digits = 16
	// maxWaited is the number of full batches that may pass the objects of a rare digit.
	maxWaited = 4 * digits
)

// Digit returns the first hex digit of a GUID. Objects that share it take the same first hop under
// each salt, so a batch of them is split among few nodes.
func Digit(g idspace.ID) byte { return g[0] >> 4 }

// A gatherer groups consecutive objects of one application into batches, by Digit.
type gatherer struct {
	emit    func([]pointers.Key)
	app     string
	buffers [digits][]idspace.ID
	waited  [digits]int      // full batches that have been sent while a buffer was not empty
	overdue <-chan time.Time // fires after maxFillTime; nil from a batch until the next object
}

// run groups the input until it is closed.
func (g *gatherer) run(input <-chan pointers.Key) {
	defer g.flush()
	pause := time.NewTimer(flushDelay)
	defer pause.Stop()
	for {
		select {
		case key, open := <-input:
			if !open {
				return
			}
			g.add(key)
			for range len(input) { // cheaper than a select for each
				g.add(<-input)
			}
			pause.Reset(flushDelay)
		case <-pause.C:
			if len(input) == 0 { // On a busy machine, the timer may fire without a pause of the input.
				g.flush()
			}
		case <-g.overdue:
			g.flush()
		}
	}
}

func (g *gatherer) add(key pointers.Key) {
	if key.App != g.app {
		g.flush()
		g.app = key.App
	}
	if g.overdue == nil {
		g.overdue = time.After(maxFillTime)
	}
	d := Digit(key.GUID)
	g.buffers[d] = append(g.buffers[d], key.GUID)
	if len(g.buffers[d]) == BatchSize {
		g.send(g.buffers[d])
		g.buffers[d], g.waited[d] = g.buffers[d][:0], 0
		for other, guids := range g.buffers {
			g.waited[other] += min(len(guids), 1)
		}
		if slices.Max(g.waited[:]) >= maxWaited {
			g.flush()
		}
	}
}

// flush sends all buffered objects. It combines the digits that have too few for a run.
func (g *gatherer) flush() {
	var rest []idspace.ID
	for d, guids := range g.buffers {
		if len(guids) >= MinRun {
			g.send(guids)
		} else {
			rest = append(rest, guids...)
		}
		g.buffers[d], g.waited[d] = nil, 0
	}
	if len(rest) > BatchSize { // Both halves are large enough for a run.
		g.send(rest[:len(rest)/2])
		rest = rest[len(rest)/2:]
	}
	g.send(rest)
}

func (g *gatherer) send(guids []idspace.ID) {
	g.overdue = nil
	keys := make([]pointers.Key, len(guids))
	for i, guid := range guids {
		keys[i] = pointers.Key{GUID: guid, App: g.app}
	}
	g.emit(keys)
}
