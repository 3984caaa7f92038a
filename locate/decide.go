package locate

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// This file decides what a lookup does next (docs/protocol/objects.md §7.3). Its functions have no
// effects. A lookup queries R roots, of which W have acknowledged each publish and each withdrawal.
//
//	racing ── a server ──► gathering ── afterReply, afterTimeout ──► measuring
//	 │  ▲                                                                │
//	 │  └── no usable server: ask further nodes ──┐                      │
//	 └───── afterReply, or the deadline ────► conclusion ◄───────────────┘
//	                                              └──► found, absent or unknown
//
// A caller that takes any server skips gathering and measuring, and so does one that wants all.
// A fresh lookup must not return a withdrawn server. It counts only the roots, because only they
// have acknowledged the withdrawal.
// While the site node may yet name a nearer server, the decisions wait for it (local.go).

// A step is what a lookup does next.
type step uint8

const (
	wait            step = iota
	waitBriefly          // for the roots that a quorum does not need; see lastRootsDeadline
	askOtherRoots        // start the race that the plan has deferred
	askClosestNodes      // query the nodes around the keys directly, unless all members are trusted
	measure              // probe the nearest servers, and then conclude
	conclude             // discard the dead and unconfirmed servers; see situation.conclusion
	answerFound
	answerAbsent
	answerUnknown
	answerNotNearby
	answerBusy
)

// evidence is what a lookup has learned.
type evidence struct {
	roots      []rootState                      // indexed by salt
	found      []*replica                       // one entry per server
	dead       []idspace.ID                     // the servers that failed their probes, in that order
	tombstones map[idspace.ID]pointers.Sequence // the highest one of each server

	deferring     bool // the race has not begun; see plan.go
	awaitsHolder  bool // the holder that the plan has asked has not replied
	emptyHolder   bool // a holder has no pointer
	likelyAbsent  bool // a holder or root has none, so the closest nodes are queried together
	awaitsReports bool // the object is absent, and only expectsReports delays the result
	lastRoots     patience
	nearby        nearbyState
}

// patience is the state of the wait for the remaining roots when a quorum has no pointer.
type patience uint8

const (
	notWaiting patience = iota
	waitingForLast
	waitedForLast
)

// rootState is what a lookup knows of the root of one salted key.
type rootState struct {
	rootQuery
	reply        reply
	unsure       bool          // it has refused the last query, because it may lack pointers (doubt.go)
	doubt        absence.Doubt // its latest reason, if it has given one
	unvouched    []idspace.ID  // the servers whose withdrawals it may have missed
	by           idspace.ID    // the node that replied
	isSelf       bool          // this node is the root
	unresponsive env.Silent    // the object's last server, if the root reports it as unresponsive
	list         rootList

	// listed holds the servers in the root's replies, including withdrawn ones. It is set only if the
	// last one had the maximum number of replicas, and so may have omitted some servers.
	listed []idspace.ID
}

// A reply classifies the latest reply of a root. A refusal is no reply.
type reply uint8

const (
	noReply     reply = iota
	noPointer         // at most withdrawn and excluded servers: a vote for "absent"
	somePointer       // no vote, even if the pointers are invalid
)

func (at *rootState) isSilent() bool { return at.reply == noReply && !at.unsure }

// fallbackResult is what the nodes closest to the keys have said when asked directly (fallback.go).
type fallbackResult struct {
	reliable     bool // they have been asked, and most of them support such queries
	votes        int  // the keys whose closest nodes are sure that they have no pointer
	corroborated int  // the plausible roots without a pointer, near which another node has responded
}

// A situation is everything that a decision depends on.
type situation struct {
	*evidence
	cfg         *Config
	request     *env.LocateRequest
	phase       phase
	fallback    fallbackResult
	doubt       absence.Doubt // why this node may not say "absent", whatever the roots reply
	recentDeath bool          // a neighbor has just died, and may be restarting
	overdue     bool          // the first queries have timed out
	expired     bool          // the deadline has passed
}

// afterReply decides after a root has replied, refused or been given up on. It normally waits for
// all roots. A fresh lookup proceeds as soon as enough of them have confirmed one server.
//
// Once a quorum has no pointer, a root that has refused is not asked again. A silent one gets only
// as long as round trips suggest, unless members are untrusted: forged replies may be the quickest.
func (s situation) afterReply() step {
	hasServer := len(s.found) > 0
	confirmed := s.request.Fresh && slices.ContainsFunc(s.found, s.isConfirmed) && !s.isIncomplete()
	listed := s.request.Goal == env.GoalRootList && hasServer && s.replies(somePointer) >= s.cfg.overlap()
	reportsAreIn := s.awaitsReports && !s.expectsReports()
	switch {
	case s.request.Within > 0:
		return s.afterNearbyReply()
	case !hasServer && (reportsAreIn || s.retryIsUseless()):
		return conclude
	case s.isMiss() && (s.count((*rootState).isSilent) == 0 || s.lastRoots == waitedForLast):
		return conclude
	case s.isMiss() && s.awaitsRoot() && s.cfg.Trusting && s.lastRoots == notWaiting:
		return waitBriefly
	case s.awaitsRoot() && !confirmed && !listed:
		return wait
	case hasServer && s.request.Goal.IsMeasured():
		return measure
	case hasServer || s.replies(noReply) == 0 || s.hasAbsentQuorum():
		return conclude
	}
	return wait // The roots are retried until the deadline.
}

// isMiss reports whether a quorum of the roots has no pointer, and no reply suggests a server.
func (s situation) isMiss() bool {
	hints := len(s.found) + len(s.dead) + s.replies(somePointer) + s.lists(listPending) + s.lists(listRequested)
	return hints == 0 && s.hasAbsentQuorum() && !s.doubt.RootsAreMoving() && !s.request.Explain && !s.expectsReports()
}

// afterTimeout decides when the lookup has waited long enough for further replies. If there is no
// server, malicious nodes may have dropped the queries, unless congestion explains the delay.
func (s situation) afterTimeout(congested bool) step {
	switch {
	case s.deferring: // Its own timer ends the deferral.
		return wait
	case s.phase == gathering:
		return measure
	case len(s.found) == 0 && !congested && s.request.Within == 0:
		return askClosestNodes
	}
	return wait
}

// conclusion decides after the unusable servers have been discarded. hadPointer tells whether there
// was any server before. After askClosestNodes, withoutServer decides if nobody is left to ask.
func (s situation) conclusion(hadPointer bool) step {
	switch {
	case len(s.found) > 0:
		return answerFound
	case s.request.Within > 0:
		return s.withoutNearbyServer()
	case s.deferring && !s.expired:
		return askOtherRoots
	case !s.request.Fresh && !s.expired && s.doubt != absence.Alone && s.doubt != absence.Isolated:
		return askClosestNodes
	}
	return s.withoutServer(hadPointer)
}

// withoutServer is the only source of the answer "absent". One pointer to a server that is
// unreachable or unconfirmed outweighs any number of votes.
func (s situation) withoutServer(hadPointer bool) step {
	if s.hasAbsentQuorum() && !hadPointer && len(s.dead) == 0 && s.doubt == absence.None {
		return answerAbsent
	}
	return answerUnknown
}

// overlap returns how many roots include one that has acknowledged any given write.
func (c Config) overlap() int { return c.Roots - c.Acks + 1 }

// absentQuorum returns the votes that "absent" needs: three with the default four roots.
func (c Config) absentQuorum() int { return max(c.Roots/2+1, c.overlap()) }

// hasAbsentQuorum also accepts corroborated roots, for when too few of the closest nodes respond.
func (s situation) hasAbsentQuorum() bool {
	return max(s.votes(), s.fallback.corroborated) >= s.cfg.absentQuorum()
}

// votes counts the keys that have no pointer. A routed reply may be forged, so the direct responses
// replace those of the roots.
func (s situation) votes() int {
	if s.fallback.reliable {
		return s.fallback.votes
	}
	return s.replies(noPointer)
}

// awaitsRoot reports whether a root owes a reply or a page, and has not been given up on.
func (s situation) awaitsRoot() bool {
	return s.count(func(at *rootState) bool {
		deferred := s.deferring && at.tries == 0 && !s.awaitsHolder && s.request.Enough == 0
		asked := (at.reply == noReply && !deferred) || at.list.state == listRequested
		asked = asked && !(at.unsure && at.doubt.Lasts() && len(s.found) > 0)
		return (asked && at.tries < s.cfg.Tries) || at.list.state == listPending
	}) > 0
}

// retryIsUseless reports whether querying the roots again would yield nothing new in the next few
// seconds. This is the case if every root has replied or refused as unsure, and one of the
// following holds:
//   - The object's last server is known to be unresponsive.
//   - This node has no neighbors, and so is the root of every key. A lookup for a message keeps
//     waiting for a server.
//   - The roots that have refused will do so again.
func (s situation) retryIsUseless() bool {
	open := s.count(func(at *rootState) bool {
		owesPage := at.list.state == listRequested && !at.unsure
		return at.isSilent() || at.list.state == listPending || owesPage
	})
	own := s.count(func(at *rootState) bool { return at.isSelf && (at.reply != noReply || at.tries > 1) })
	alone := own == len(s.roots) && s.request.For == env.Application
	return open == 0 && (alone || s.onlyLastingRefusals() || !s.unresponsiveServer().Server.IsZero())
}

// onlyLastingRefusals reports whether the roots without a reply, of which there are some, have all
// refused for a lasting reason. One that gives no reason is taken to share this node's.
func (s situation) onlyLastingRefusals() bool {
	lasting := s.count(func(at *rootState) bool { return at.reply == noReply && at.unsure && cmp.Or(at.doubt, s.doubt).Lasts() })
	return lasting > 0 && lasting == s.replies(noReply) && !s.awaitsRestart()
}

// awaitsRestart reports whether the lookup is for a message whose server may be restarting.
func (s situation) awaitsRestart() bool { return s.request.For != env.Application && s.recentDeath }

// isConfirmed reports whether r may be returned to the caller. A fresh lookup needs so many replies
// that one would show a withdrawal. A reply that may be truncated counts only if it lists r.
func (s situation) isConfirmed(r *replica) bool {
	return !s.request.Fresh || s.count(func(at *rootState) bool {
		covers := at.listed == nil || slices.Contains(at.listed, r.Server)
		return at.reply != noReply && covers && !slices.Contains(at.unvouched, r.Server)
	}) >= s.cfg.overlap()
}

// isIncomplete reports whether a paged lookup may have missed a server. Enough complete lists
// include every publish, unless as many roots contradict them.
func (s situation) isIncomplete() bool {
	quorum := s.cfg.overlap()
	if s.deferring {
		quorum = 1
	}
	return s.request.Goal.IsPaged() && (s.lists(listComplete) < quorum || s.lists(listOverflowed) >= quorum)
}

// isInDoubt reports whether a paged lookup has too few lists from roots without a doubt.
func (s situation) isInDoubt() bool {
	sure := s.count(func(at *rootState) bool { return at.list.state == listComplete && at.doubt == absence.None })
	return s.request.Goal.IsPaged() && sure < s.cfg.overlap()
}

// unresponsiveServer explains a lookup that found no live server: it returns the object's last
// known server, which has stopped responding, or the zero value.
//
// A server that failed this lookup's probe takes precedence. Otherwise it is the most recently
// active of those that the roots report. So many must report one that a withdrawal would be known.
func (s situation) unresponsiveServer() (last env.Silent) {
	if len(s.dead) > 0 {
		return env.Silent{Server: s.dead[len(s.dead)-1]}
	}
	if s.count(hasReport) < s.cfg.overlap() {
		return env.Silent{}
	}
	for _, at := range s.roots {
		if hasReport(&at) && (last.Server.IsZero() || at.unresponsive.For < last.For) {
			last = at.unresponsive
		}
	}
	return last
}

// expectsReports reports whether too few roots have reported an unresponsive server, but the others
// may yet confirm it. Direct responses carry no such reports. A report is only diagnostic and may
// be a lie, so it is not worth a retry.
func (s situation) expectsReports() bool {
	reports := s.count(hasReport)
	possible := s.count(func(at *rootState) bool { return hasReport(at) || at.isSilent() })
	return !s.overdue && reports > 0 && reports < s.cfg.overlap() && possible >= s.cfg.overlap()
}

func hasReport(at *rootState) bool { return !at.unresponsive.Server.IsZero() }

func (v *evidence) replies(r reply) int {
	return v.count(func(at *rootState) bool { return at.reply == r })
}

func (v *evidence) lists(state listState) int {
	return v.count(func(at *rootState) bool { return at.list.state == state })
}

func (v *evidence) count(matches func(*rootState) bool) (n int) {
	for i := range v.roots {
		if matches(&v.roots[i]) {
			n++
		}
	}
	return n
}
