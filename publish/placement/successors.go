package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// spareSuccessors is the number of further successors, beyond the first SuccessorCopies, among
// which a root looks for one in a different IP network.
const spareSuccessors = 2

// successors returns the nodes at which the root of key stores copies: the nodes that would become
// the root next, in order. If they are all in one IP network, the last is replaced by a nearby node
// from another network, if there is one. The object then remains reachable even if a whole network
// fails or its operator suppresses the pointer.
func (pn *planner) successors(key idspace.ID) []idspace.ID {
	switch {
	case pn.noCopies:
		return nil
	case pn.tables.Phase == surrogate.Joining: // The former root has them, and the tables are filling.
		return nil
	case pn.ipNetwork == nil:
		return pn.tables.Heirs(key, SuccessorCopies)
	}
	near := pn.tables.Heirs(key, SuccessorCopies+spareSuccessors)
	if len(near) <= SuccessorCopies {
		return near
	}
	network := pn.ipNetwork(near[0])
	other := slices.IndexFunc(near, func(id idspace.ID) bool { return pn.ipNetwork(id) != network })
	if network != "" && other >= SuccessorCopies {
		near[SuccessorCopies-1] = near[other]
	}
	return near[:SuccessorCopies]
}
