//go:build released

package main

import (
	"context"
	"errors"

	"github.com/tapestry-dolr/tapestry"
)

// This file replaces the calls that the released version lacks.

func shutdown(ctx context.Context, n *tapestry.Node) error {
	return errors.Join(n.Leave(ctx), n.Close())
}

func addToCounter(context.Context, *tapestry.Node, string, int64) (int64, error) {
	return 0, errors.ErrUnsupported
}
