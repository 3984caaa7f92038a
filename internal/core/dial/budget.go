package dial

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// maxTokens is the number of failed handshakes that a full budget covers.
	maxTokens = 5
	// maxRefillInterval lets a node with many neighbors probe four lost seeds at their interval.
	maxRefillInterval = 7500 * time.Millisecond
	// MinSearchGap and maxSearchGap bound SearchGap.
	MinSearchGap = 2 * time.Second
	maxSearchGap = 2 * time.Minute
)

// SearchGap returns the time between two searches of a node with the given number of neighbors. All
// nodes on one side of a partition search, and one success is enough, so the more remain, the less
// each has to do.
func SearchGap(neighbors int) time.Duration {
	return min(MinSearchGap+time.Duration(neighbors*neighbors)*time.Second/4, maxSearchGap)
}

// prepaid returns the tokens that d takes when it starts.
func (d *Dial) prepaid() float64 {
	if d.priority == env.Background {
		return 1
	}
	return 0
}

// cost returns the tokens that d has cost in all.
func (d *Dial) cost(r Result) float64 {
	if d.priority > env.Optional || !r.failed() {
		return 0
	}
	return float64(max(d.Handshakes, 1))
}

// A budget is a token bucket in which each handshake of a failed dial costs one token. A dial of
// priority env.Background pays for one in advance. One of env.Optional pays when it fails, so
// those in flight can overdraw the budget by up to maxTokens. It then takes longer to refill.
type budget struct {
	spent float64 // so that the zero value is full
	at    mono.Time
}

// add adds tokens, besides those earned until now at one per interval.
func (b *budget) add(now mono.Time, tokens float64, interval time.Duration) {
	earned := float64(now.Sub(b.at)) / float64(interval)
	b.spent = min(max(max(b.spent-earned, 0)-tokens, 0), 2*maxTokens)
	b.at = now
}

// availableAt returns the time from which the budget has the given tokens.
func (b *budget) availableAt(tokens float64, interval time.Duration) mono.Time {
	return b.at.Add(time.Duration((b.spent + tokens - maxTokens) * float64(interval)))
}
