package recovery

import "time"

// This file decides when a node joins, founds an overlay, gives up or changes its role. Its
// functions have no effects.
//
//	         request             a contact admits the node, or it founds an overlay
//	idle ──────────────► joining ─────────────────────────────────────────────────► joined
//	  ▲                   │   ▲                                                       │
//	  └──── it fails ─────┘   └──────────────── leaving ◄──────── nextRole ───────────┘
//
// A node joins through its seeds and its former neighbors. If those are all down, or ask to join
// through it, it turns to the nodes that have come to it.
//
// It founds an overlay in two ways. It does so alone if founds says so, or if it is a client that
// next finds stranded. And nodes that ask each other to join, while none is a member, elect the one
// with the smallest ID after three seconds, if holdsElection allows it; the core counts those
// votes. So two hosts that meet found an overlay although a seed is silent, but one alone does not.
// A founder keeps looking for its seeds, and merges with their overlay when one responds.
//
// A standalone node founds an overlay whenever no contact takes it; see standalone.go.

const (
	// silentWait is how long a request that retries waits for its contacts before the node may found
	// an overlay, and respondingWait how long if one of them responds. Neither exceeds half of the
	// request's time. A request that does not retry always waits for that half.
	silentWait     = 5 * time.Second
	respondingWait = 30 * time.Second
	// clientTrial is how long a node tries to join as a client before it tries another role.
	clientTrial = 10 * time.Second
	// minOutage is how long a client must have been without routers before it changes its role, so
	// that a router may restart.
	minOutage = 3 * time.Second
	// mergeTime is how long an interim member stays one after it has regained the overlay. Pointers
	// and values move in that time, and an uplink that fails again causes no change of role.
	mergeTime = 10 * time.Second
)

// A step is what a node that has not joined does next.
type step uint8

const (
	wait         step = iota
	join              // through the usable contacts, or continue to
	restartJoin       // without the contacts that are down, which delay an election
	tryOtherRole      // no member takes the node in this one
	found
	foundInterim
	failNoSeeds
	failNotAdmitted
	failRefused
)

// A census counts the contacts of a node that has not joined. It excludes the node itself.
type census struct {
	listsSelf bool // this node is among its seeds
	seeds     int  // those whose IDs are known
	openSeeds int  // those that may run, because their hosts have not refused the connection

	formerNeighbors int  // from the last run, or from before a change of role
	provenBefore    bool // it has any, and they have proven a secret
	localPeers      int  // the other clients that a client can probably dial

	usable          int // the contacts through which it can join now; none of them is down
	untested        int // of those
	responding      int // of those; the ones that ask to join do not count
	respondingSeeds int
	askers          int // the nodes that want to join through this one
	askingMembers   int // of those, the ones that are no clients

	rejecting, notRejecting int // the seeds and former neighbors, by whether they have other secrets
}

// A situation is everything that the decisions of a node that has not joined depend on.
type situation struct {
	census
	mode      Mode
	unlisted  bool // it has yet to redeem its invitation
	wasClient bool // it was a client when its last run had neighbors

	// The seeds.
	unconfigured bool // the node has neither a source nor a list of seeds
	listing      bool // the request's first lookup is not over, so more seeds may turn up
	unanswered   bool // a source has failed, and may know seeds that no other one lists

	// The request.
	founding  Founding
	onFailure Failure
	waited    bool // the contacts have had their time (see silentWait), or are exhausted
	exhausted bool // the core has given up on all the usable contacts, or there have long been none
	stale     bool // the core is still trying contacts that are no longer usable
	// trialOver is set if contacts respond, but have not taken the node in its role: for clientTrial
	// as a client, or until they are exhausted. It applies during a change of role, and after one test
	// has suggested a NAT.
	trialOver bool

	// A change of role.
	changing  bool // the node has left its overlay for one
	returning bool // it has been an interim member, and wants to be a client again
	stranded  bool // it is a client, has reached no member for minOutage, but reaches a local peer
}

// next returns what a node that has not joined does now.
func (s *situation) next() step {
	switch {
	case s.unlisted && s.founds() && s.usable > 0:
		return join
	case s.unlisted && s.founds(): // A member may yet connect, and pass its request on.
		return wait
	case s.stranded && s.mode == Auto:
		return foundInterim
	case s.returning && (s.trialOver || s.usable == 0):
		return foundInterim
	case s.founds() && s.wasClient && s.mode == Auto: // Its overlay probably continues elsewhere.
		return foundInterim
	case s.founds():
		return found
	case s.rejected():
		return failNotAdmitted
	case s.trialOver && s.usable > 0:
		return tryOtherRole
	case s.usable == 0 && s.lacksContacts():
		return failNoSeeds
	case s.exhausted && s.onFailure == GiveUp && !s.listing:
		return failRefused
	case s.usable == 0 || (s.exhausted && s.listing):
		return wait // for the lookup, the search, or a node that asks to join
	case s.stale && s.askers > 0 && s.responding == 0:
		return restartJoin
	}
	return join
}

// founds reports whether the node founds an overlay on its own.
func (s *situation) founds() bool {
	switch {
	case s.mode == AlwaysClient || s.changing:
		return false
	case s.founding == IfAlone && s.exhausted:
		return !s.trialOver
	case s.founding == IfAlone:
		return (s.usable == 0 && !s.listing) || (s.waited && s.respondingSeeds == 0)
	case s.listing:
		return false
	case s.isFirst():
		return s.formerNeighbors == 0 || s.waited
	case s.founding == IfUnreached:
		return s.waited && s.respondingSeeds == 0
	case s.unanswered && !s.provenBefore: // Only a former member can do without its seeds.
		return false
	}
	// Only clients ask to join. They take no part in an election, so none would ever be held.
	return s.waited && s.askers > 0 && s.askingMembers == 0 && s.responding == 0
}

// isFirst reports whether the seeds show that no overlay exists, unless former neighbors run one.
// An empty list shows nothing: it may be a file that is yet to be written. Neither does a seed that
// is silent, because it may be behind a partition.
func (s *situation) isFirst() bool {
	switch {
	case s.unanswered || s.openSeeds > 0:
		return false
	case s.listsSelf:
		return true
	case s.founding == IfAsked && s.seeds == 0:
		// The program may yet name seeds, or connect to a member. So the node waits to be asked.
		asked := s.askers > 0 && s.responding == 0 && s.untested == 0
		return asked || (s.unconfigured && s.formerNeighbors > 0)
	}
	return s.unconfigured
}

// holdsElection reports whether the core may found an overlay by an election. Former members
// of a private overlay need no seeds for that, as when they boot before their name server.
func (s *situation) holdsElection() bool {
	return !s.listing && (!s.unanswered || s.founding == IfAlone || s.provenBefore)
}

// rejected reports whether all contacts have other secrets. A node that has only former neighbors
// founds an overlay instead.
func (s *situation) rejected() bool {
	return !s.listing && !s.unanswered && s.seeds > 0 && s.rejecting > 0 && s.notRejecting == 0
}

// lacksContacts reports whether no lookup or search can yield a usable contact.
func (s *situation) lacksContacts() bool {
	return !s.listing && !s.changing && s.founding != IfUnreached && s.seeds+s.formerNeighbors+s.localPeers == 0
}

// A standing is everything that the role of a node depends on once it has joined.
type standing struct {
	mode         Mode
	role         Role
	reach        Reach
	hasNeighbors bool
	stranded     bool // see situation
	merged       bool // it has been in the regular overlay for mergeTime, and a member has responded
	backingOff   bool // its last change of role has failed recently
}

// nextRole returns the role that a node should have. To change it, the node leaves the overlay,
// starts a new generation, and joins again. An interim member founds an overlay instead.
//
//	          unreachable                      stranded
//	member ──────────────────► client ─────────────────────► interim
//	       ◄──────────────────        ◄─────────────────────
//	           reachable                        merged
func (s standing) nextRole() Role {
	switch {
	case s.mode != Auto:
		return s.role
	case s.role == Client && s.stranded:
		return Interim
	case s.backingOff || !s.hasNeighbors: // It needs a member through which to return.
		return s.role
	case s.role == Interim && s.merged:
		return Client
	case s.role == Member && s.reach == Unreachable:
		return Client
	case s.role == Client && s.reach == Reachable:
		return Member
	}
	return s.role
}

// firstRole returns the role in which a node that has the given one begins to join. It stays a
// member if its reachability is unknown, because a network without NATs is never tested.
func firstRole(mode Mode, role Role, reach Reach) Role {
	switch {
	case mode == Auto && reach == Unreachable:
		return Client
	case mode == Auto && reach == Reachable && role == Client:
		return Member
	}
	return role
}

// otherRole returns the role that a node tries after tryOtherRole.
func (s *situation) otherRole(role Role) Role {
	switch {
	case role != Client:
		return Client
	case s.wasClient && !s.changing: // Its contacts may be interim members.
		return Interim
	}
	return Member
}
