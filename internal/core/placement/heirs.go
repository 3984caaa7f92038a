package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// spareHeirs is how many nodes after the usual heirs may take the place of the last one.
const spareHeirs = 2

// heirs returns the nodes that get copies of what this node has as the root of a key: those that
// become its root one after the other. If all are in one IP network, one from another network takes
// the place of the last, if there is one nearby. So an object is found though a whole network
// fails, or its owner hides it.
func (pl *Placer) heirs(key idspace.ID) []idspace.ID {
	switch {
	case pl.cfg.NoCopies:
		return nil
	case pl.Network == nil:
		return pl.Tables.Heirs(key, heirCopies)
	}
	near := pl.Tables.Heirs(key, heirCopies+spareHeirs)
	if len(near) <= heirCopies {
		return near
	}
	network := pl.Network(near[0])
	other := slices.IndexFunc(near, func(id idspace.ID) bool { return pl.Network(id) != network })
	if network != "" && other >= heirCopies {
		near[heirCopies-1] = near[other]
	}
	return near[:heirCopies]
}
