package node

import (
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/env"
)

// Release 0.3.0 needs this file: only its servers send catalogs (docs/protocol/catalogs.md).

// StepCatalogs runs f as one step, to apply a part of a catalog update.
func (n *Node) StepCatalogs(w env.World, f func(env.Env, placement.CatalogHolder)) {
	defer n.endStep(n.beginStep(w))
	f(&n.env, n.placement)
}
