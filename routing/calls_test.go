package routing

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"pgregory.net/rapid"
)

// TestCallCacheKeepsNewest adds random calls to the cache. The cache must stay within its size, and
// must keep each of the newest calls until the call is older than maxEnvelopeTTL.
func TestCallCacheKeepsNewest(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(1, 20).Draw(t, "size")
		c, now := newCallCache(size), mono.Time(time.Hour)
		var all []stampedID
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.Int64Range(0, int64(maxEnvelopeTTL/8)).Draw(t, "passes")))
			id := rapid.Uint64Range(0, 30).Draw(t, "call")
			if c.find(id) == nil {
				all = append(all, stampedID{id, now})
			}
			c.add(id, now)
			known := 0
			for i, x := range all {
				young := now.Sub(x.since) <= maxEnvelopeTTL && len(all)-i <= size
				if young && c.find(x.id) == nil {
					t.Fatalf("call %d was evicted at age %v", x.id, now.Sub(x.since))
				}
				if young {
					known++
				}
			}
			if len(c.byID) > size || len(c.order)-c.first != len(c.byID) || known > len(c.byID) {
				t.Fatalf("%d entries cached, want at least %d; %d in order", len(c.byID), known, len(c.order)-c.first)
			}
		}
	})
}

// The reply cache is limited in bytes, because small requests can have large replies.
func TestCallCacheLimitsReplyBytes(t *testing.T) {
	const capacity, size = 1000, maxReplyBytes / 100
	c, now := newCallCache(capacity), mono.Time(time.Hour)
	for id := range uint64(3 * capacity) {
		c.storeReply(c.add(id, now), &wire.Routed{Body: make([]byte, size)})
		answered, bytes := 0, 0
		for _, known := range c.byID { // unordered: a sum
			if known.reply != nil {
				answered, bytes = answered+1, bytes+len(known.reply.Body)
			}
		}
		if answered != min(int(id)+1, maxReplyBytes/size) || bytes != c.bytes || c.find(id).reply == nil {
			t.Fatalf("after %d replies: %d cached with %d bytes, byte counter is %d", id+1, answered, bytes, c.bytes)
		}
	}
	for now, id := now.Add(2*maxEnvelopeTTL), uint64(0); id < capacity; id++ { // replace all entries with calls that have no reply
		c.add(1<<32+id, now)
	}
	c.storeReply(c.find(1<<32), &wire.Routed{})
	if c.bytes != 0 || len(c.replied) != 1 {
		t.Errorf("%d replies and %d bytes remain after eviction, want 1 and 0", len(c.replied), c.bytes)
	}
}
