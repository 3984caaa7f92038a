//go:build !released

package main

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
)

func shutdown(ctx context.Context, n *tapestry.Node) error { return n.Shutdown(ctx) }

func addToCounter(ctx context.Context, n *tapestry.Node, key string, delta int64) (int64, error) {
	return n.Counter(key).Add(ctx, delta)
}
