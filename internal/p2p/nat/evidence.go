package nat

import "github.com/libp2p/go-libp2p/core/network"

// evidence is what a host knows about whether members can dial it. Its methods have no effects.
type evidence struct {
	// test is the latest conclusive test by members.
	test verdict
	// host is the result of the host's AutoNAT client, which is about the Internet, and knows of no
	// mapped ports. The program may have forced it.
	host network.Reachability
	// quickFailed is set if the test before a join has failed, which one lost packet can cause.
	quickFailed bool
	// untestable is set if no public member can test the host; see noteUntestable.
	untestable bool
	// rechecks counts the reasons for another test, and movedAt is the count after the last move.
	rechecks, movedAt uint32
}

// reachability is the decision.
func (e *evidence) reachability() network.Reachability {
	switch {
	case e.test.result != network.ReachabilityUnknown:
		return e.test.result
	case e.host == network.ReachabilityPublic:
		return network.ReachabilityPublic
	case e.quickFailed, e.untestable && e.host == network.ReachabilityPrivate:
		return network.ReachabilityPrivate
	}
	return network.ReachabilityUnknown
}

// isSuspect reports whether a test is worthwhile although no member sees a NAT.
func (e *evidence) isSuspect() bool {
	return e.host == network.ReachabilityPrivate || e.reachability() == network.ReachabilityPrivate
}

// hasMoved reports whether the test was made in another network.
func (e *evidence) hasMoved() bool { return e.test.rechecks < e.movedAt }

// needsTest reports whether a test of scope s can tell anything new.
func (e *evidence) needsTest(s scope) bool {
	return e.hasMoved() || s > e.test.scope || (s == e.test.scope && e.test.rechecks < e.rechecks)
}
