package providers

import (
	"context"
	"time"
)

// A Goal says what a lookup wants of stores. It lets the HTTP API and the daemon call LocateObject
// in ways that have no exported option.
type Goal uint8

const (
	// EveryStore waits for each server that the lookup has found.
	EveryStore Goal = iota
	// NearStores waits only briefly for servers that are much farther than a store that has the
	// object. If it omits any server, the results end with overlay.ErrIncomplete.
	NearStores
	// OneStore yields one of the nearest stores, and no other provider.
	OneStore
)

type goalKey struct{}

// WithGoal returns a context whose lookups have the goal g.
func WithGoal(ctx context.Context, g Goal) context.Context {
	return context.WithValue(ctx, goalKey{}, g)
}

func goalOf(ctx context.Context) Goal {
	g, _ := ctx.Value(goalKey{}).(Goal)
	return g
}

// replySlack is what a reply may take beyond two round trips before it counts as late.
const replySlack = 50 * time.Millisecond

// patience returns how long a reply from a server at the given RTT may take.
func patience(rtt time.Duration) time.Duration { return 2*rtt + replySlack }
