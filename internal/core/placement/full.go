package placement

import (
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// If the store has no capacity for some pointers of a branch, the digests at its two ends never
// match, and the ends would resynchronize forever. This node therefore reports such a branch as
// matching for fullBranchTTL, and only then requests the missing pointers again. An explicit
// confirmation request (Refresh.Seq != 0) is exempt: it gets the result of the real comparison.

// fullBranch identifies an incoming branch on which a pointer was refused for lack of capacity. The
// store may hold no pointer of the branch at all.
type fullBranch struct {
	from idspace.ID
	wire.BranchName
}

func branchOf(from, server idspace.ID, kind wire.Copy) fullBranch {
	return fullBranch{from, wire.BranchName{Server: wire.ServerRefTo(server), Copy: kind}}
}

const (
	fullBranchTTL   = lease.Life
	maxFullBranches = 1 << 16 // limit on the size of Placer.full
)

func (pl *Placer) markFull(e env.Env, b fullBranch) {
	if len(pl.full) < maxFullBranches {
		pl.full[b] = e.Now().Add(fullBranchTTL)
	}
}

func (pl *Placer) isFull(e env.Env, b fullBranch) bool { return pl.full[b] > e.Now() }
