package origin

import (
	"context"
	"errors"
	"regexp"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// A stored response stands in for an origin that hangs, but only shortly before the client would
// give up, because a slow origin may have changed its content or revoked a password.
const (
	// silenceTimeout is how long an origin may be silent. containerd, uv, cargo and Yarn give up after
	// 30 s.
	silenceTimeout = 25 * time.Second
	// pipSilenceTimeout is for pip and Poetry, which give up after 15 s.
	pipSilenceTimeout = 10 * time.Second
	// hubSilenceTimeout is for Hugging Face's Python client, which gives up after 10 s.
	hubSilenceTimeout = 7 * time.Second
	// MinWait is how long a request waits for an origin that has been silent for earlier ones.
	MinWait = 3 * time.Second
)

var (
	pipAgent = regexp.MustCompile(`^(pip|poetry)/`)
	hubAgent = regexp.MustCompile(`\b(hf|huggingface)_hub/`)
)

// Silence records since when each host has responded to no request. It is safe for concurrent use.
type Silence struct {
	since *lru.TTLMap[string, time.Time]
}

// NewSilence returns a Silence whose entries expire after a minute.
func NewSilence() Silence { return Silence{lru.NewTTLMap[string, time.Time](maxHosts, time.Minute)} }

// Wait returns how much longer a request that has arrived at the given time waits for host, if a
// stored response can stand in.
func (s Silence) Wait(host, userAgent string, arrived time.Time) time.Duration {
	timeout := silenceTimeout
	if pipAgent.MatchString(userAgent) {
		timeout = pipSilenceTimeout
	} else if hubAgent.MatchString(userAgent) {
		timeout = hubSilenceTimeout
	}
	return max(timeout-time.Since(s.earliest(host, arrived)), MinWait)
}

// Note records that host has not responded to a request that was sent at the given time.
func (s Silence) Note(host string, sent time.Time) { s.since.Put(host, s.earliest(host, sent)) }

func (s Silence) earliest(host string, t time.Time) time.Time {
	if since, ok := s.since.Get(host); ok && since.Before(t) {
		return since
	}
	return t
}

// End ends the silence of host after a request with the result err, unless the mirror has stopped
// waiting for it. It reports whether it has.
func (s Silence) End(host string, err error) bool {
	if errors.Is(err, ErrTimeout) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return false
	}
	s.since.Remove(host)
	return true
}
