package providers

import (
	"context"
	"errors"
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

// A Redirect describes the client of a lookup with the goal OneStore.
type Redirect struct {
	// Name is that of the object in the URLs of stores.
	Name string
	// HasOrigin means that the client has a better source than a store that seems unreachable.
	HasOrigin bool
}

// ErrUnreachable reports that this host cannot connect to any store that has the object.
var ErrUnreachable = errors.New("this host cannot connect to the stores that have it")

type redirectKey struct{}

// ForRedirect returns a context whose lookups have the goal OneStore.
func ForRedirect(ctx context.Context, r Redirect) context.Context {
	return context.WithValue(WithGoal(ctx, OneStore), redirectKey{}, r)
}

func redirectOf(ctx context.Context) Redirect {
	r, _ := ctx.Value(redirectKey{}).(Redirect)
	return r
}

// replySlack is what a reply may take beyond two round trips before it counts as late.
const replySlack = 50 * time.Millisecond

// patience returns how long a reply from a server at the given RTT may take.
func patience(rtt time.Duration) time.Duration { return 2*rtt + replySlack }
