package recovery

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The backoff after a failed change of role doubles within these bounds.
const (
	minChangeBackoff = 10 * time.Second
	maxChangeBackoff = 10 * time.Minute
)

func changeBackoff(failures int) time.Duration {
	return min(minChangeBackoff<<min(failures, 8), maxChangeBackoff)
}

// roles is the part of a joiner's state that concerns the node's role.
type roles struct {
	reach    Reach
	frozen   bool
	change   change
	trial    trial
	failures int       // consecutive changes that have failed
	changeAt mono.Time // the end of the backoff
}

// A change is a change of role, or of the overlay of a standalone node.
type change struct {
	active   bool
	rejoin   bool // it is the latter
	away     bool // see IsAway
	from, to Role
}

func (c change) ofRole() bool { return c.active && !c.rejoin }

// A trial is an attempt to join in a role that the node may give up for the other one. Members may
// have no capacity for a client, and may be unable to dial a member.
type trial struct {
	open  bool
	since mono.Time // when the latest Join began, or 0
}

// OnReach reports the result of a test of this host's reachability.
func (m *Machine) OnReach(r Reach) {
	if j := &m.joiner; r != ReachUnknown {
		j.reach, j.failures, j.changeAt = r, 0, 0
	}
}

// OnBehindNAT reports that TestReach has failed. One lost packet can cause that, so the node only
// tries to join as a client.
func (m *Machine) OnBehindNAT() {
	if j := &m.joiner; m.joining && !j.aborted {
		j.trial = trial{open: true}
		j.restartAs(Client)
	}
}

// Freeze ends the change of role in progress, and prevents further ones.
func (m *Machine) Freeze() {
	j := &m.joiner
	j.frozen = true
	if j.change.active {
		j.change, j.joining = change{}, false
		j.abort()
	}
}

// IsAway reports whether the node is out of its overlay for a change of role, and is expected back
// in a moment.
func (m *Machine) IsAway() bool { return m.joiner.change.away }

// Role returns the node's role.
func (m *Machine) Role() Role { return m.role }

// IsBusy reports whether an Operation is in flight.
func (m *Machine) IsBusy() bool { return m.joiner.operation != nil }

func (j *joiner) restartAs(r Role) {
	if r != j.role {
		j.outage.onRestart(r)
		j.role = r
		j.do(Restart{r})
	}
}

// endInterim makes an interim member a regular one.
func (s *state) endInterim() {
	s.role = Member
	s.do(EndInterim{})
}

// pollRole begins a change of role if one is due.
func (j *joiner) pollRole() {
	s := standing{
		mode: j.cfg.Mode, role: j.role, reach: j.reach, hasNeighbors: j.members > 0,
		stranded: j.outage.stranded, merged: j.outage.isMerged(), backingOff: !j.dueOrWake(j.changeAt),
	}
	next := s.nextRole()
	if next == j.role || j.frozen {
		return
	}
	via := j.outage.regular(j.peers.Neighbors())
	if j.role == Interim {
		via = j.outage.routers
	}
	j.setLeftNeighbors(via)
	j.change = change{active: true, away: true, from: j.role, to: next}
	j.start(Leave{})
}

func (j *joiner) setLeftNeighbors(ids []idspace.ID) {
	ids = slices.Clone(ids)
	j.random.Shuffle(len(ids), func(a, b int) { ids[a], ids[b] = ids[b], ids[a] })
	j.contacts.set(leftNeighbor, ids[:min(len(ids), MaxFormerNeighbors)])
	for _, c := range j.contacts.of(leftNeighbor) {
		c.status = Up
	}
}

func (j *joiner) onLeft(ok bool) {
	if !j.change.active {
		return
	}
	if !ok {
		j.endChange()
		return
	}
	j.joined = false
	j.begin(Request{OnFailure: KeepTrying})
	if j.change.rejoin {
		j.do(Restart{j.role})
		return
	}
	j.trial.open = true
	j.restartAs(j.change.to)
}

// isTrialOver reports whether the node should stop trying to join in its current role.
func (j *joiner) isTrialOver(s *situation) bool {
	if !j.trial.open || j.trial.since == 0 {
		return false
	}
	anyUp := s.responding+s.askingMembers > 0
	if s.exhausted {
		return anyUp || s.returning
	}
	return j.role == Client && (anyUp || s.returning) && j.dueOrWake(j.halfway(j.trial.since, clientTrial))
}

func (j *joiner) tryOtherRole(s *situation) {
	j.trial = trial{open: j.request.OnFailure == KeepTrying}
	j.attempt.tested, j.failedAt = true, 0
	j.restartAs(s.otherRole(j.role))
}

// endChange ends the change of role in progress, if there is one.
func (j *joiner) endChange() {
	switch {
	case !j.change.ofRole():
	case j.role == j.change.to:
		if j.role != Interim {
			j.failures = 0
		}
	default:
		j.changeAt = j.now.Add(changeBackoff(j.failures))
		j.failures++
	}
	j.change = change{}
}
