package messages

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// Server cache: applications tend to send to the same objects repeatedly. So a message skips the
// lookup and goes to the server that replied to the previous message for its object, as long as
// that server is likely alive. If the server refuses, a lookup runs as usual.

const (
	// maxCachedServers is the number of objects in the server cache.
	maxCachedServers = 256
	// serverCacheTTL is how long the server found by a lookup is reused. It is short because a nearer
	// server may appear.
	serverCacheTTL = 30 * time.Second
	// sharedFor is how long after a reply any number of messages may go to the cached server. Later,
	// only one does until the server replies again, so that few are lost if it has died.
	sharedFor = time.Second
)

// cachedServer is the server that replied to the last message for an object.
type cachedServer struct {
	by      env.Replica
	located mono.Time
	heard   mono.Time
}

func (s *send) object() pointers.Key { return pointers.Key{GUID: s.Key, App: s.App} }

// cacheServer caches the server that has replied to s.
func (c *Carrier) cacheServer(e env.Env, s *send) {
	if !s.Object || s.Raced || s.Zone != "" || !s.Server.Server.IsZero() || s.to.Server == c.cfg.Self {
		return
	}
	c.serverCache.Add(s.object(), cachedServer{s.to, s.located, e.Now()})
}

// tryCachedServer sends the message to the cached server of its object, and reports whether it did.
// The entry must be recent, and its server likely alive and not saturated.
func (c *Carrier) tryCachedServer(e env.Env, s *send) bool {
	a, ok := c.serverCache.Get(s.object())
	if !ok || e.Now().Sub(a.located) > serverCacheTTL || !c.Links.LikelySince(a.heard, e.Now()) || c.laneIsFull(a.by.Server, s.App) {
		return false
	}
	if e.Now().Sub(a.heard) > sharedFor {
		c.serverCache.Remove(s.object()) // the entry is added again if the server replies
	}
	s.located, s.fromCache = a.located, true
	c.tryServer(e, s, a.by)
	return true
}

// uncacheServer removes the server of s from the cache, because an attempt to reach it has failed.
func (c *Carrier) uncacheServer(s *send) {
	if a, ok := c.serverCache.Peek(s.object()); ok && s.Object && a.by.Server == s.to.Server {
		c.serverCache.Remove(s.object())
	}
}
