package node

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A View is what package p2p and the features may ask a Node between two steps. The methods of Node
// document it.
//
// No signature may lead to a state machine or to the pointer store. Every package that uses the
// View would compile their generic types again (CONTRIBUTING.md#build-time).
type View interface {
	Active() bool
	Pending() int
	Status(now mono.Time) Status
	Check() error

	// Neighbors and routes.
	Tables() *surrogate.Tables
	NextHop(key idspace.ID) surrogate.Hop
	Answers(key idspace.ID, limit int) (successors []idspace.ID, root bool)
	Linked(idspace.ID) bool
	LinkedMembers() []idspace.ID
	Uses(yield func(idspace.ID, wire.Use) bool)
	Suspects(idspace.ID) bool
	Known(idspace.ID) wire.Stamp
	Neighborhood(limit int) []*wire.SignedRecord

	// Reasons to doubt that something is absent.
	Doubt(absence.Query) absence.Doubt
	RootDoubt(object pointers.Key, key idspace.ID) absence.Doubt
	Former(idspace.ID) absence.Former
	HasLostHalf(time.Duration) bool

	// The objects of this node.
	Published(from pointers.Key, limit int, wanted func(app string) bool) []pointers.Key
	Publishes(pointers.Key) bool
	IsPlaced(pointers.Key) bool
	HasPlacedPointer(pointers.Key) bool
	Removable(pointers.Key) bool
	InRun(pointers.Key) bool
	Restores([]pointers.Key) bool
	Runs() []catalog.Contents
	RunStatus() pointers.RunStatus
	Fragments(pointers.MergePolicy) []pointers.Key

	// The pointers that it stores for others.
	Servers(pointers.Key) (live, dead []Server, more bool)
	HasServer(idspace.ID) bool
	ListPointers(key *pointers.Key, now mono.Time, limit int) (listed []pointers.Listed, more bool)
	IsOwnOffer(id uint64) bool
}
