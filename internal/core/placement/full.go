package placement

import (
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Where there is no room for pointers of a branch, both ends would find again and again that they
// differ. So this node calls such a branch right for a while, and then asks once more for what it
// lacks. Only if the neighbor wants to have something confirmed, it gets the truth.

// fullBranch is an incoming branch for which there was no room. It may have no pointer that is
// stored here.
type fullBranch struct {
	from idspace.ID
	wire.BranchName
}

func branchOf(from, server idspace.ID, kind wire.Copy) fullBranch {
	return fullBranch{from, wire.BranchName{Server: wire.ServerRefTo(server), Copy: kind}}
}

const (
	fullFor  = lease.Life
	fullMost = 1 << 16 // branches that are remembered
)

func (pl *Placer) noteFull(e env.Env, b fullBranch) {
	if len(pl.full) < fullMost {
		pl.full[b] = e.Now().Add(fullFor)
	}
}

func (pl *Placer) isFull(e env.Env, b fullBranch) bool { return pl.full[b] > e.Now() }
