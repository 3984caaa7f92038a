package surrogate

// Phase is a node's stage in the membership lifecycle. Only package membership sets Tables.Phase;
// the other state machines read that field and keep no copy.
type Phase uint8

// The phases. A node moves from Idle to Joining, then to Active or Client, then to Leaving, and
// back to Idle.
const (
	Idle     Phase = iota // not part of an overlay
	Joining               // a join is in progress
	Active                // a full member
	Client                // not a member, but connected through members that act as its routers
	Leaving               // handing its pointers to other nodes; still answers requests
	GivingUp              // leaving before its join completed; has never answered as root
	phases                // number of phases
)

var phaseNames = [phases]string{
	Idle: "idle", Joining: "joining", Active: "active", Client: "client", Leaving: "leaving", GivingUp: "leaving",
}

// String returns the name of the phase as shown in a node's status.
func (p Phase) String() string { return phaseNames[p] }

// Joined reports whether the node has completed a join and has not finished leaving. Only then may
// it answer as root.
func (p Phase) Joined() bool { return p == Active || p == Client || p == Leaving }

// IsLeaving reports whether a leave is in progress.
func (p Phase) IsLeaving() bool { return p == Leaving || p == GivingUp }
