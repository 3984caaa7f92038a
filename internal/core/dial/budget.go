package dial

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/mono"
)

const (
	// maxTokens is the number of failures that a full budget covers.
	maxTokens = 5
	// maxRefillInterval lets a node with many neighbors probe four lost seeds at their interval.
	maxRefillInterval = seedInterval / 4
)

// A budget is a token bucket in which a failed dial costs one token, and a successful one nothing.
// A dial of priority env.Background pays in advance. One of env.Optional pays when it fails, so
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
