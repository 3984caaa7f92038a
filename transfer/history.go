package transfer

import (
	"reflect"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

const (
	// maxHistory is the number of sources that a History remembers.
	maxHistory = 10_000
	// rateTTL is how long a measured rate is used.
	rateTTL = 5 * time.Minute
	// banTime is how long a ban lasts.
	banTime = time.Hour
)

// historyPolicy determines how long a source is avoided after it has failed or lost a race.
var historyPolicy = replicas.Policy{MinBackoff: 30 * time.Second, MaxBackoff: rateTTL}

// A History remembers how sources have performed, so that a slow or dead one delays only the first
// of many downloads. The name of a peer is its ID, converted to a string.
//
// It is safe for concurrent use. The zero value is ready to use, and a nil *History remembers
// nothing.
type History struct {
	mu      sync.Mutex
	sources lru.Cache[string, *performance]
}

type performance struct {
	replicas.State
	rate        float64 // bytes per second
	measured    time.Time
	bannedUntil time.Time
	used        time.Time
}

// with calls f with the record of a source.
func (h *History) with(name string, f func(*performance)) {
	if h == nil {
		f(new(performance))
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sources == nil {
		h.sources = lru.MustNew[string, *performance](maxHistory)
	}
	p, ok := h.sources.Get(name)
	if !ok {
		p = new(performance)
	}
	f(p)
	if !ok && !reflect.ValueOf(p).Elem().IsZero() {
		h.sources.Add(name, p)
	}
	p.used = time.Now()
	h.expire()
}

// expire deletes the records that have been unused for banTime, which outlasts all their contents.
func (h *History) expire() {
	for {
		_, p, ok := h.sources.GetOldest()
		if !ok || time.Since(p.used) <= banTime {
			return
		}
		h.sources.RemoveOldest()
	}
}

// Failed records that a source is unreachable, silent, or much slower than another. It is then
// unhealthy for a time that grows with each further failure.
func (h *History) Failed(name string) {
	h.with(name, func(p *performance) { historyPolicy.Report(&p.State, time.Now(), replicas.Failure) })
}

// Succeeded records that a source has served a download well.
func (h *History) Succeeded(name string) {
	h.with(name, func(p *performance) { historyPolicy.Report(&p.State, time.Now(), replicas.Success) })
}

// Ban records that a source has sent wrong bytes. The ban lasts an hour.
func (h *History) Ban(name string) {
	h.with(name, func(p *performance) { p.bannedUntil = time.Now().Add(banTime) })
}

// Banned reports whether a source is banned.
func (h *History) Banned(name string) (banned bool) {
	h.with(name, func(p *performance) { banned = time.Now().Before(p.bannedUntil) })
	return banned
}

// Healthy reports whether a source is not banned and has not failed recently. One that has failed
// is still better than none.
func (h *History) Healthy(name string) (healthy bool) {
	now := time.Now()
	h.with(name, func(p *performance) { healthy = p.Healthy(now) && !now.Before(p.bannedUntil) })
	return healthy
}

// setRate records the rate of a source in bytes per second.
func (h *History) setRate(name string, rate float64) {
	h.with(name, func(p *performance) {
		p.rate = rate
		p.measured = time.Now()
	})
}

// rate returns the recent rate of a source, or 0 if it is unknown.
func (h *History) rate(name string) (rate float64) {
	h.with(name, func(p *performance) {
		if time.Since(p.measured) < rateTTL {
			rate = p.rate
		}
	})
	return rate
}
