package p2p

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Servers of release 0.3.0 send catalogs, which package catalogs receives with these methods.

// StepCatalogs runs f on the event loop, as a step of the core, and waits for it to return. It does
// not run f if the node is closing. It must not be called from the loop.
func (n *Node) StepCatalogs(f func(env.Env, placement.CatalogHolder)) {
	n.loop.inspect(func(l *loop) {
		if n.jobs.Context().Err() == nil {
			l.step(func() { n.core.StepCatalogs(l, f) })
		}
	})
}

// Verify checks the signature, signer and network of a record that did not arrive on a link.
func (n *Node) Verify(ctx context.Context, r *wire.SignedRecord) error {
	return n.verifier.Verify(ctx, r, nil)
}
