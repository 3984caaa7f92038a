package routing

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// recentCache is a bounded FIFO cache keyed by call or transmission number. It evicts the oldest
// entry when it is full. It also evicts entries older than maxEnvelopeTTL, because no copy of an
// envelope stays in the network for longer.
//
// Invariant: order[first:] lists exactly the keys of byID, oldest first.
type recentCache[T any] struct {
	size    int
	byID    map[uint64]*T
	order   []stampedID
	first   int
	onEvict func(*T) // optional; called with each entry before its eviction
}

// stampedID is a call or transmission number with the time at which it was recorded.
type stampedID struct {
	id    uint64
	since mono.Time
}

func newRecentCache[T any](size int) *recentCache[T] {
	return &recentCache[T]{size: size, byID: make(map[uint64]*T)}
}

// find returns the entry for id, or nil if there is none.
func (r *recentCache[T]) find(id uint64) *T { return r.byID[id] }

// add returns the entry for id, creating it if necessary.
func (r *recentCache[T]) add(id uint64, now mono.Time) *T {
	if known := r.byID[id]; known != nil {
		return known
	}
	for r.first < len(r.order) && (len(r.byID) >= r.size || now.Sub(r.order[r.first].since) > maxEnvelopeTTL) {
		oldest := r.order[r.first].id
		if r.onEvict != nil {
			r.onEvict(r.byID[oldest])
		}
		delete(r.byID, oldest)
		r.first++
	}
	if 2*r.first > len(r.order) {
		r.order = r.order[:copy(r.order, r.order[r.first:])]
		r.first = 0
	}
	added := new(T)
	r.byID[id], r.order = added, append(r.order, stampedID{id, now})
	return added
}

// transmission records the receiver and send time of an envelope whose acknowledgement timed out.
type transmission struct {
	to       idspace.ID
	sent     mono.Time
	accepted *bool // shared with the envelope's transit
}

// servedCall records a request that this node handled or refused instead of forwarding it.
type servedCall struct {
	reply   *wire.Routed  // nil until the reply is sent, and after its eviction
	note    *wire.HopNote // this node's entry in the route trace; nil unless Explain is set
	arrived mono.Time     // arrival time of the request; set only if note is set
}

// callCache stores the calls served by this node and their replies, to answer duplicate requests.
type callCache struct {
	*recentCache[servedCall]
	replied []*servedCall // calls with a reply, oldest first; may include evicted calls
	bytes   int           // total size of the cached reply bodies
}

// maxReplyBytes limits the total size of the cached reply bodies. If a reply is larger than this or
// has been evicted, duplicates of its request go unanswered.
const maxReplyBytes = 16 << 20

func newCallCache(size int) *callCache {
	c := &callCache{recentCache: newRecentCache[servedCall](size)}
	c.onEvict = c.evictReply
	return c
}

// storeReply caches the reply to a call, and evicts the oldest replies to stay within
// maxReplyBytes.
func (c *callCache) storeReply(known *servedCall, reply *wire.Routed) {
	c.evictReply(known)
	known.reply = reply
	c.bytes += len(reply.Body)
	c.replied = append(c.replied, known)
	for len(c.replied) > 0 && (c.bytes > maxReplyBytes || c.replied[0].reply == nil) {
		c.evictReply(c.replied[0])
		c.replied = c.replied[1:]
	}
}

func (c *callCache) evictReply(known *servedCall) {
	c.bytes -= len(known.reply.GetBody())
	known.reply = nil
}
