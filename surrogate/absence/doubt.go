package absence

// A Doubt is a reason why a node may not report something as absent. The numbers are part of the
// protocol (docs/protocol/objects.md §7.3).
type Doubt uint32

// The doubts. Their texts explain them.
const (
	None Doubt = iota
	Restarted
	Merging
	InTransit
	NewRoot
	Alone
	Isolated
	Minority
	Interim
	NoSeed
	NewOverlay
	Silence
)

var texts = [...]string{
	None:       "has no doubt",
	Restarted:  "has just restarted, and is waiting for its former neighbors",
	Merging:    "is merging with another part of the overlay, or has just been paused",
	InTransit:  "has not received all its data yet",
	NewRoot:    "has just replaced a failed root",
	Alone:      "has reached none of its former neighbors since it started",
	Isolated:   "has lost all its neighbors",
	Minority:   "cannot reach most of its neighbors",
	Interim:    "has lost contact with the publicly reachable members",
	NoSeed:     "has reached none of its seeds",
	NewOverlay: "is in an overlay that a new seed has just founded, and an older one may exist",
	Silence:    "has just lost a neighbor, and has not heard from the others since",
}

// String returns the predicate of a sentence about the node that has the doubt.
func (d Doubt) String() string {
	if d > Silence { // from a later release
		return "cannot tell"
	}
	return texts[d]
}

// Lasts reports whether the doubt will probably outlast a call, so that a retry is useless.
func (d Doubt) Lasts() bool { return Alone <= d && d <= NewOverlay }

// RootsAreMoving reports whether the roots of any key may have changed without a handover. The
// node may then lack any withdrawal.
func (d Doubt) RootsAreMoving() bool { return d == Restarted || d == Merging }

// IsPartition reports whether the node is probably on the small side of a partition. It then lacks
// the withdrawals of the other side.
func (d Doubt) IsPartition() bool { return Alone <= d && d <= Minority }

// OfRouter precedes the doubt that a router adds to a client's multicast. Clients match it.
const OfRouter = "its router "

// Explain says why a result is unknown, given the doubts of this node and of another root. It
// returns "" if there are none.
func Explain(own, root Doubt) string {
	switch {
	case own != None:
		return "this node " + own.String()
	case root != None:
		return "a root " + root.String()
	}
	return ""
}
