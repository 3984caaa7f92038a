package providers

import (
	"context"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/lru"
	"github.com/tapestry-dolr/tapestry/internal/service/hosted"
)

// The RTT of a link without traffic stays high for minutes after a busy moment, such as a start.
// A store behind it would get no redirect, and so no traffic. So queries are timed too, and each
// server that has an object in use gets one now and then.

const (
	// measureInterval is the time after which a server that has not been chosen is asked anyway.
	measureInterval = time.Second
	// distanceTTL is how long the fastest query to a server counts.
	distanceTTL  = 10 * time.Second
	maxDistances = 1024
)

type distance struct {
	fastest       time.Duration
	answered, due time.Time
}

// distances has the fastest recent query to each server. It is safe for concurrent use.
type distances struct {
	mu      sync.Mutex // held while an entry is changed
	entries lru.Cache[idspace.ID, distance]
}

func newDistances() *distances {
	entries, _ := lru.New[idspace.ID, distance](maxDistances) // Fails only for a size below 1.
	return &distances{entries: entries}
}

// of returns the RTT by which to rank a server.
func (ds *distances) of(r env.Replica) time.Duration {
	if d, _ := ds.entries.Peek(r.Server); time.Since(d.answered) < distanceTTL {
		return min(r.RTT, d.fastest)
	}
	return r.RTT
}

func (ds *distances) record(server idspace.ID, took time.Duration) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d, _ := ds.entries.Peek(server)
	if took <= d.fastest || time.Since(d.answered) >= distanceTTL {
		d.fastest, d.answered = took, time.Now()
	}
	d.due = time.Now().Add(measureInterval)
	ds.entries.Add(server, d)
}

// claim reports whether the caller should measure a server now. One that does not answer is left
// alone for distanceTTL.
func (ds *distances) claim(server idspace.ID) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d, _ := ds.entries.Peek(server)
	if time.Now().Before(d.due) {
		return false
	}
	d.due = time.Now().Add(distanceTTL)
	ds.entries.Add(server, d)
	return true
}

// ask asks a server about its stores, and records how long that takes.
func (s *Service) ask(ctx context.Context, r env.Replica, key pointers.Key) answer {
	ctx, cancel := context.WithTimeout(ctx, hosted.QueryTimeout)
	defer cancel()
	began := time.Now()
	holding, err := s.stores.Ask(ctx, r, key, redirectOf(ctx).Name)
	if err == nil {
		s.distances.record(r.Server, time.Since(began))
	}
	return answer{from: r, Holding: holding, err: err}
}

// measureAnother asks at most one of the servers that were not chosen, in the background.
func (s *Service) measureAnother(all []*candidate, key pointers.Key) {
	for _, c := range all {
		if !c.asked && s.distances.claim(c.server.Server) {
			s.node.Spawn(func(ctx context.Context) { s.ask(ctx, c.server, key) })
			return
		}
	}
}
