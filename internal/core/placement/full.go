package placement

import (
	"maps"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// If the store is too full for some of the pointers that a neighbor sends, the two nodes' digests
// never match, and they would resynchronize forever. To prevent this, this node pretends for
// fullBranchTTL that the digests match, and only then requests the missing pointers again. An
// explicit confirmation request (Refresh.Seq != 0) still gets the result of the real comparison.

// fullBranch identifies an incoming branch (sender, server and kind of copy) on which this node
// refused a pointer for lack of capacity. It is not a *pointers.Branch, because none exists if
// every pointer was refused.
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

func (pl *Placer) expireFull(e env.Env) {
	maps.DeleteFunc(pl.full, func(_ fullBranch, until mono.Time) bool { return until <= e.Now() })
}
