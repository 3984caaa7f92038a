package transfer

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// maxRelayed bounds the cost of the verified chunks that a relay keeps in memory.
const maxRelayed = 32 << 20

// writeTimeout is how long after a request a verified chunk may take to become readable.
const writeTimeout = 2 * time.Second

// A relay serves the items of downloads in progress. It passes bytes on as they arrive, so a chain
// delays them by much less than a chunk per member.
type relay struct {
	mu     sync.Mutex // also guards the offers and their chunks
	items  map[tapestry.GUID]*offeredItem
	recent []*relayedChunk // the verified chunks in memory, oldest first
	cost   int64           // of recent
}

// An offer is one download in a relay.
type offer struct {
	relay    *relay
	items    []offeredItem
	readBack func(item int, p []byte, offset int64) error // may be nil
	changed  job.Broadcast
	used     time.Time

	unreadable atomic.Bool // waiting for readBack has been in vain
}

type offeredItem struct {
	Item   // the checkpoint advances as chunks are verified
	offer  *offer
	index  int
	ended  bool                    // no more chunks will arrive
	chunks map[int64]*relayedChunk // by offset
	states map[int64]State         // those that are verified, by offset
}

type relayedChunk struct {
	Checkpoint
	item     *offeredItem
	data     []byte // only grows; lacks at least the last byte until it is verified
	verified bool
	wrong    bool
}

func (r *relay) add(items []Item, readBack func(int, []byte, int64) error) *offer {
	o := &offer{relay: r, items: make([]offeredItem, len(items)), readBack: readBack}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.items == nil {
		r.items = map[tapestry.GUID]*offeredItem{}
	}
	for i, item := range items {
		o.items[i] = offeredItem{Item: item, offer: o, index: i}
		o.items[i].setCheckpoint(item.Checkpoint)
		if other := r.items[item.GUID]; other == nil || other.ended {
			r.items[item.GUID] = &o.items[i]
		}
	}
	return o
}

func (r *relay) withdraw(g tapestry.GUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.items, g)
}

func (i *offeredItem) setCheckpoint(c Checkpoint) {
	i.Checkpoint = c
	if c.Offset > 0 {
		if i.states == nil {
			i.states = map[int64]State{}
		}
		i.states[c.Offset] = c.State
	}
}

// awaits reports whether the chunk at offset has yet to be verified.
func (i *offeredItem) awaits(offset int64) bool {
	return !i.ended && (i.Offset == 0 || offset < i.Offset)
}

func (i *offeredItem) begin(at Checkpoint) *relayedChunk {
	if i.chunks == nil {
		i.chunks = map[int64]*relayedChunk{}
	}
	c := &relayedChunk{Checkpoint: at, item: i, data: make([]byte, 0, at.chunkLength())}
	i.chunks[at.Offset] = c
	return c
}

// discard deletes the unverified chunks that match, and aborts their responses.
func (i *offeredItem) discard(match func(*relayedChunk) bool) {
	maps.DeleteFunc(i.chunks, func(_ int64, c *relayedChunk) bool {
		c.wrong = !c.verified && match(c)
		return c.wrong
	})
}

// unlock unlocks the relay after a change.
func (o *offer) unlock() {
	o.changed.Notify()
	o.relay.mu.Unlock()
}

// arrive offers the unverified start of a chunk. Several sources may be sending it.
func (o *offer) arrive(item int, at Checkpoint, start []byte) {
	o.relay.mu.Lock()
	defer o.unlock()
	i := &o.items[item]
	c := i.chunks[at.Offset]
	// Until the size is proven, only the first claim is passed on.
	acceptsSize := i.Size == at.Size || (i.Size == 0 && len(i.chunks) == 0)
	if c == nil && i.awaits(at.Offset) && acceptsSize {
		c = i.begin(at)
	}
	if c != nil && c.Checkpoint == at && len(start) > len(c.data) {
		c.data = append(c.data, start[len(c.data):]...)
	}
}

// verified offers a whole chunk.
func (o *offer) verified(item int, right *chunk) {
	r := o.relay
	r.mu.Lock()
	defer o.unlock()
	i := &o.items[item]
	i.setCheckpoint(right.Checkpoint)
	i.ended = right.Offset == 0
	i.discard(func(c *relayedChunk) bool {
		agrees := func() bool { return c.State == right.State && bytes.HasPrefix(right.data, c.data) }
		return c.Size != right.Size || (c.Offset == right.Offset && !agrees())
	})
	if right.from == nil {
		return
	}
	c := i.chunks[right.Offset]
	if c == nil {
		c = i.begin(right.Checkpoint)
	}
	c.data = append(c.data, right.data[len(c.data):]...)
	c.verified = true
	r.recent = append(r.recent, c)
	r.cost += c.cost()
	for r.cost > maxRelayed {
		r.evict(r.recent[0])
		r.recent[0] = nil
		r.recent = r.recent[1:]
	}
}

// cost includes the overhead of a chunk.
func (c *relayedChunk) cost() int64 { return int64(len(c.data)) + 512 }

func (r *relay) evict(c *relayedChunk) {
	r.cost -= c.cost()
	delete(c.item.chunks, c.Offset)
}

// skip records that the rest of an item will not arrive.
func (o *offer) skip(item int) {
	o.relay.mu.Lock()
	defer o.unlock()
	o.items[item].ended = true
	o.items[item].discard(func(*relayedChunk) bool { return true })
}

// end records that the download has ended. If it is complete, followers may still need it.
func (o *offer) end(complete bool) {
	for item := range o.items {
		o.skip(item)
	}
	if complete {
		time.AfterFunc(idleTimeout, func() { o.removeAfter(idleTimeout) })
	} else {
		o.removeAfter(0)
	}
}

// removeAfter removes the offer once it has not been used for the given time.
func (o *offer) removeAfter(idle time.Duration) {
	r := o.relay
	r.mu.Lock()
	defer o.unlock()
	if unused := time.Since(o.used); unused < idle {
		time.AfterFunc(idle-unused, func() { o.removeAfter(idle) })
		return
	}
	for i := range o.items {
		if item := &o.items[i]; r.items[item.GUID] == item {
			delete(r.items, item.GUID)
		}
	}
	r.recent = slices.DeleteFunc(r.recent, func(c *relayedChunk) bool {
		if c.item.offer == o {
			r.evict(c)
		}
		return c.item.offer == o
	})
}

// find returns the chunk that q asks for, if it is in memory. Otherwise it returns a channel to
// wait on, or a function that reads the chunk back, or nothing.
func (r *relay) find(q request) (c *relayedChunk, later <-chan struct{}, load func(context.Context) *chunk) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := r.items[q.guid]
	if i == nil {
		return nil, nil, nil
	}
	i.offer.used = time.Now()
	if i.Size == 0 && !i.ended {
		for _, c := range i.chunks { // unordered: there is at most one
			if q.offset == lastChunk {
				return c, nil, nil
			}
		}
		return nil, i.offer.changed.Next(), nil
	}
	if q.offset == lastChunk {
		q.offset = lastOffset(i.Size)
	}
	at := Checkpoint{i.Size, q.offset, i.states[q.offset]}
	switch {
	case !at.Valid():
		return nil, nil, nil
	case i.chunks[at.Offset] != nil:
		return i.chunks[at.Offset], nil, nil
	case i.awaits(at.Offset):
		return nil, i.offer.changed.Next(), nil
	case i.offer.readBack == nil || (at.Offset > 0 && at.State == State{}):
		return nil, nil, nil
	}
	after := i.states[at.Offset+ChunkSize]
	return nil, nil, func(ctx context.Context) *chunk { return i.awaitLoad(ctx, at, after) }
}

// awaitLoad is like load, but gives the caller of the download time to write the chunk: a local one
// is never in memory. An offer waits in vain only once.
func (i *offeredItem) awaitLoad(ctx context.Context, at Checkpoint, after State) *chunk {
	for began := time.Now(); ; {
		if c := i.load(at, after); c != nil {
			return c
		}
		waited := time.Since(began)
		if waited >= writeTimeout {
			i.offer.unreadable.Store(true)
		}
		if i.offer.unreadable.Load() || !job.Sleep(ctx, min(waited+time.Millisecond, tick)) {
			return nil
		}
	}
}

// load reads a chunk back. It returns nil unless that leads to the given state or to the GUID.
func (i *offeredItem) load(at Checkpoint, after State) *chunk {
	c := &chunk{Checkpoint: at, data: getBuffer(at.chunkLength())}
	if i.offer.readBack(i.index, c.data, at.Offset) == nil {
		c.hash()
		if c.after == after || (c.isLast() && tapestry.GUID(c.after[:]) == i.GUID) {
			return c
		}
	}
	putBuffer(c.data)
	return nil
}

// snapshot returns a copy of c, and a channel that is closed when that may be outdated.
func (c *relayedChunk) snapshot() (relayedChunk, <-chan struct{}) {
	o := c.item.offer
	o.relay.mu.Lock()
	defer o.relay.mu.Unlock()
	if c.verified {
		return *c, nil
	}
	return *c, o.changed.Next()
}
