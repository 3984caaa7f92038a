package placement

import (
	"maps"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// If the store is too full for some of the pointers that a neighbor sends, the two nodes' digests
// never match, and they would resynchronize forever. To prevent this, this node pretends for
// fullBranchTTL that the digests match, and only then requests the missing pointers again. An
// explicit confirmation request (Refresh.Seq != 0) still gets the result of the real comparison.

// fullBranches lists the incoming branches on which a store limit has refused a pointer, at most
// maxFullBranches of them.
type fullBranches struct {
	until map[fullBranch]mono.Time
}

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
	fullBranchTTL   = lease.TTL
	maxFullBranches = 1 << 16
)

func (fb *fullBranches) add(e env.Env, b fullBranch) {
	if len(fb.until) < maxFullBranches {
		fb.until[b] = e.Now().Add(fullBranchTTL)
	}
}

func (fb *fullBranches) has(e env.Env, b fullBranch) bool { return fb.until[b] > e.Now() }

func (fb *fullBranches) expire(e env.Env) {
	maps.DeleteFunc(fb.until, func(_ fullBranch, until mono.Time) bool { return until <= e.Now() })
}
