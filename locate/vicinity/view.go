// Package vicinity gives package locate one view of a node's place in the overlay: which keys it is
// the root of, who else stores their pointers, and how far away its neighbors are. It holds no
// state of its own.
package vicinity

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Links is the part of links.Table that a View reads.
type Links interface {
	AllWithin(limit time.Duration) bool
	MostWithin(limit time.Duration) bool
	InCompactReach(id idspace.ID) bool
	Suspect(id idspace.ID) bool
	SmoothedRTT(id idspace.ID) (time.Duration, bool)
	Distance(id idspace.ID, now mono.Time) (time.Duration, bool)
	JustProbed(id idspace.ID, now mono.Time) (time.Duration, bool)
	IsDisputed(id idspace.ID, now mono.Time) bool
	IsStale(id idspace.ID, now mono.Time) bool
}

// Router is the part of routing.Router that a View reads.
type Router interface {
	Sure() bool
	Next(key idspace.ID) surrogate.Hop
	SiteNode(key idspace.ID) idspace.ID
	InSite(id idspace.ID) bool
	LocalRTT() time.Duration
	Nearby(within time.Duration) []idspace.ID
}

// Members is the part of membership.Member that a View reads.
type Members interface {
	Closest(key idspace.ID, limit int) []idspace.ID
	LeavesChanged() mono.Time
	Reaches(id idspace.ID) idspace.ID
}

// A View answers from the current state of its fields, which are all required.
type View struct {
	Links
	Router
	Tables  *surrogate.Tables
	Members Members
	// Successors is the number of nodes to which a root copies its pointers.
	Successors int
	// CheckHoles starts or reports the hole checks on the route to key.
	CheckHoles func(e env.Env, key idspace.ID) (empty, pending bool)
}

// IsOutside reports whether this node has left its overlay, or has yet to begin a join.
func (v *View) IsOutside() bool { return v.Tables.Phase == surrogate.Idle }

// IsClient reports whether this node has links only to a few routers.
func (v *View) IsClient() bool { return v.Tables.Client }

// KnowsAllMembers reports whether the overlay fits in the leaf set.
func (v *View) KnowsAllMembers() bool { return v.Tables.Leaves.Len() < 2*v.Tables.Leaves.PerSide() }

// IsOneSite reports whether all neighbors are in this node's site, and respond.
func (v *View) IsOneSite() bool { return v.AllWithin(links.SiteRTT) }

// IsFirstHop reports whether all members route directly to this node.
func (v *View) IsFirstHop() bool {
	t := v.Tables
	sharesSlot := func(id idspace.ID) bool { return t.Space.CommonPrefix(id, t.Self) > 0 }
	return len(t.Away) == 0 && !slices.ContainsFunc(t.Leaves.All(), sharesSlot)
}

// copyTime is how long a new successor may wait for its copies.
const copyTime = 3 * time.Second

// IsChanging reports whether members have just come or gone, so that lists may be on the move.
func (v *View) IsChanging(now mono.Time) bool { return now.Sub(v.Members.LeavesChanged()) < copyTime }

// HasRelay reports whether id is a live node that this node reaches only through a neighbor.
func (v *View) HasRelay(id idspace.ID) bool { return !v.Members.Reaches(id).IsZero() }

// IsRoot reports whether this node is the root of key.
func (v *View) IsRoot(key idspace.ID) bool {
	return !v.Tables.Client && v.Sure() && v.Next(key).To == v.Tables.Self
}

// Holders returns the root of key and its successors, as far as this node can tell.
func (v *View) Holders(key idspace.ID) []idspace.ID {
	if !v.Tables.Phase.Joined() {
		return nil
	}
	return v.Members.Closest(key, 1+v.Successors)
}

// CheckRoot starts or reports the hole check for key, if this node takes itself for its root.
// passed is false if a closer node may exist, and pending is true during the check.
func (v *View) CheckRoot(e env.Env, key idspace.ID) (passed, pending bool) {
	if v.Next(key).To != v.Tables.Self {
		return true, false
	}
	if !v.Sure() {
		return false, false
	}
	return v.CheckHoles(e, key)
}
