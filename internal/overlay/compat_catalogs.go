package overlay

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Servers of release 0.3.0 send catalogs, which package catalogs receives with these methods.

// StepCatalogs runs f as a step of the core, unless the node is closing.
func (n *Node) StepCatalogs(f func(env.Env, placement.CatalogHolder)) { n.P2P.StepCatalogs(f) }

// Verify checks the signature, signer and network of a record.
func (n *Node) Verify(ctx context.Context, r *wire.SignedRecord) error { return n.P2P.Verify(ctx, r) }
