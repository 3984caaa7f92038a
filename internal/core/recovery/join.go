package recovery

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// fastLookupTime is how long a join waits for the lookup before it starts. The wait gives it a
	// choice of seeds, so that it does not always use the one that is found first.
	fastLookupTime = 50 * time.Millisecond
	// raceTime is how long a node with former neighbors looks for one that runs. The core tries its
	// contacts one by one, and loses seconds on each dead one.
	raceTime = 500 * time.Millisecond
	// maxConnecting bounds the contacts that a join dials at the same time.
	maxConnecting = 2 * MaxFormerNeighbors
	// retryDelay is the time between two attempts through the same contacts.
	retryDelay = time.Second
	// reportInterval is the time between two reports of the same trouble.
	reportInterval = 10 * time.Second
	// releaseDelay is how long after a join the connections to its seeds are released. Thousands of
	// nodes may join through one seed, whose host accepts a limited number of connections.
	releaseDelay = 3 * time.Second
)

// A Request asks a Machine to get its node into an overlay.
type Request struct {
	Deadline  mono.Time // when the owner will cancel it, or 0
	Founding  Founding
	OnFailure Failure
}

// A joiner carries out a request or a change of role.
type joiner struct {
	*state
	seeds  *seedList
	search *searcher
	outage *outage
	roles
	meetings

	request   Request
	requested bool // the owner waits for Joined
	began     mono.Time
	reported  Cause
	reportAt  mono.Time

	operation Operation // in flight, or nil
	aborted   bool
	attempt   attempt
	failedAt  mono.Time    // when the core last gave up, or 0
	failedVia []idspace.ID // the contacts that it had then
	usableAt  mono.Time    // when the node last had a usable contact

	searchedSaved bool
	withoutSeeds  bool      // see JoinedWithoutSeeds
	releaseAt     mono.Time // 0 if nothing is to be released
}

// An attempt is one Join, with the steps that prepare it.
type attempt struct {
	raceEnd mono.Time // 0 if there has been no race
	tested  bool      // TestReach has run
	given   env.Seeds // what the core has
}

// Join starts a request. The node must have neither joined nor be joining.
func (m *Machine) Join(now mono.Time, r Request) {
	m.now = now
	m.seeds.onRequest(r.Deadline)
	m.joiner.onRequest(r)
}

func (j *joiner) onRequest(r Request) {
	j.begin(r)
	j.requested = true
	for _, c := range j.contacts {
		if c.isDown() {
			c.status, c.rejects, c.loss = Untested, false, loss{}
		}
	}
	if !j.searchedSaved { // They may have moved, or be in another overlay than the seeds.
		j.searchedSaved = true
		for _, c := range j.contacts.of(savedNeighbor).upTo(MaxFormerNeighbors) {
			j.search.begin(c, probablyDead)
		}
	}
}

func (j *joiner) begin(r Request) {
	if !j.isStandalone() {
		j.founding = max(j.cfg.Founding, r.Founding)
	}
	j.joining, j.request, j.began, j.usableAt = true, r, j.now, j.now
	j.reported, j.reportAt = TimedOut, j.now.Add(reportInterval)
	j.attempt, j.failedAt, j.failedVia, j.trial = attempt{}, 0, nil, trial{}
}

// Cancel ends the request.
func (m *Machine) Cancel() {
	if j := &m.joiner; j.requested {
		j.requested, j.joining = false, false
		j.abort()
	}
}

// IsActive reports whether the node has joined, or has left only to change its role.
func (m *Machine) IsActive() bool { return m.joined || m.joiner.change.active }

// JoinedWithoutSeeds reports whether the node has entered its overlay without the help of a seed.
func (m *Machine) JoinedWithoutSeeds() bool { return m.joiner.withoutSeeds }

func (j *joiner) start(o Operation) {
	j.operation, j.aborted = o, false
	j.do(o)
}

func (j *joiner) abort() {
	if j.operation != nil && !j.aborted {
		j.aborted = true
		j.do(Abort{})
	}
}

// OnEnded ends the Operation in flight. ok says whether the core has done what it was asked to.
func (m *Machine) OnEnded(now mono.Time, ok bool) {
	m.now = now
	j := &m.joiner
	ended := j.operation
	j.operation = nil
	switch ended.(type) {
	case Leave:
		j.onLeft(ok)
	case Join:
		if !m.joined && !j.aborted {
			j.failedAt, j.failedVia = now, j.attempt.given.IDs
		}
		j.attempt, j.change.away = attempt{}, false
	}
}

func (j *joiner) onReady() {
	if j.requested {
		founded := j.links == 0 || len(j.attempt.given.IDs) == 0
		j.requested, j.withoutSeeds = false, founded || len(j.otherSeeds()) == 0
		j.releaseAt = j.now.Add(releaseDelay)
		j.do(Joined{})
	}
	if j.isStandalone() {
		j.reviewVisitors()
		j.probeOtherSeeds()
		j.endChange()
		j.contacts.set(leftNeighbor, nil)
		return
	}
	j.endChange()
	for _, c := range j.contacts.of(visitor) {
		if j.links == 0 && !c.isAsking(j.now) && !c.isDown() { // It may be in an overlay of its own.
			j.connect(c)
		}
	}
	j.contacts.set(visitor|leftNeighbor, nil)
}

func (j *joiner) poll() {
	switch {
	case j.joining:
		j.pollJoin()
	case j.operation != nil:
	case j.joined:
		j.pollRole()
		if j.isStandalone() && j.operation == nil {
			j.pollVisitors()
		}
	case !j.frozen:
		j.restartAs(firstRole(j.cfg.Mode, j.role, j.reach))
	}
	if j.joined && j.releaseAt != 0 && j.dueOrWake(j.releaseAt) {
		j.releaseAt = 0
		j.do(Release{j.otherSeeds().ids()})
	}
}

func (j *joiner) pollJoin() {
	usable := j.usable()
	s := j.situation(usable)
	next := s.next()
	j.testRivals(&s, usable)
	if j.requested && j.request.OnFailure == KeepTrying && j.dueOrWake(j.reportAt) && next < failNoSeeds {
		j.fail(j.standingCause())
	}
	if j.operation != nil {
		j.steer(next, &s, usable)
		return
	}
	switch next {
	case join, restartJoin:
		j.prepareAndJoin(&s, usable)
	case tryOtherRole:
		j.tryOtherRole(&s)
		j.prepareAndJoin(&s, usable)
	case found, foundInterim:
		j.found(next)
	case failNoSeeds:
		j.fail(NoSeeds)
	case failRefused:
		j.fail(Refused)
	case failNotAdmitted:
		j.fail(NotAdmitted)
	case wait:
		j.change.away = false // This may be an outage, which no call should wait for.
	}
}

// steer passes new contacts to the Join in flight, or aborts it.
func (j *joiner) steer(next step, s *situation, usable contacts) {
	running, isJoin := j.operation.(Join)
	switch {
	case isJoin && len(running.IDs) == 0: // It founds an overlay.
	case next != join:
		j.abort()
	case isJoin && !j.aborted:
		j.give(usable.ids(), s)
	}
}

// give passes the contacts that are new to the core, and lets it hold an election once it may.
func (j *joiner) give(ids []idspace.ID, s *situation) {
	given := &j.attempt.given
	added := without(ids, given.IDs)
	if more := given.More && !s.holdsElection(); len(added) > 0 || more != given.More {
		*given = env.Seeds{IDs: slices.Concat(given.IDs, added), More: more}
		j.do(Tell{&env.Seeds{IDs: slices.Clone(given.IDs), More: more}})
	}
}

// usable returns the contacts through which the node can join now. It turns to the nodes that have
// come to it only when its own contacts are down, or are no members either.
func (j *joiner) usable() contacts {
	notDown := func(k kinds) contacts {
		return slices.DeleteFunc(j.contacts.of(k), func(c *contact) bool { return c.isDown() || c.id == j.cfg.Self })
	}
	if j.change.active && j.change.from == Interim {
		return notDown(leftNeighbor)
	}
	all := slices.Concat(notDown(leftNeighbor), notDown(seed), notDown(savedNeighbor).upTo(MaxFormerNeighbors))
	ownHelp := all.count(func(c *contact) bool { return !c.isAsking(j.now) }) > 0
	all = append(all, notDown(guess)...)
	for _, c := range notDown(visitor | local) {
		role, known := j.peers.Role(c.id)
		switch {
		case j.isStandalone() && c.is(visitor) && !c.isAsking(j.now):
			if j.dueOrWake(c.usableAt) {
				all = append(all, c)
			}
		case role == Client:
		case c.is(local):
			if j.cfg.Mode == AlwaysClient && known && c.status == Up {
				all = append(all, c)
			}
		case j.dueOrWake(c.usableAt) && !ownHelp && (c.isAsking(j.now) || j.expectsVisitors()):
			all = append(all, c)
		}
	}
	return j.withoutClients(j.withoutStrangers(all))
}

// expectsVisitors reports whether the node may join through a member that it has not chosen. In an
// open overlay, that could be one of an unrelated overlay.
func (j *joiner) expectsVisitors() bool {
	self := j.contacts.find(j.cfg.Self)
	return j.cfg.Private || j.founding == IfAsked || (self != nil && self.is(seed))
}

// withoutClients removes duplicates, and the clients unless nothing else is up. A client forwards a
// request to its routers, which would only confuse an election among them.
func (j *joiner) withoutClients(all contacts) contacts {
	isClient := func(c *contact) bool {
		role, _ := j.peers.Role(c.id)
		return role == Client
	}
	otherIsUp := all.count(func(c *contact) bool { return c.status == Up && !isClient(c) }) > 0
	return slices.DeleteFunc(all.distinct(), func(c *contact) bool { return otherIsUp && isClient(c) })
}

func (j *joiner) situation(usable contacts) situation {
	s := situation{
		census: j.census(usable), mode: j.cfg.Mode, unlisted: j.unlisted, wasClient: j.cfg.WasClient,
		unconfigured: j.seeds.unconfigured, listing: j.seeds.isListing(), unanswered: j.seeds.unanswered,
		founding: j.founding, onFailure: j.request.OnFailure,
		changing: j.change.ofRole(), returning: j.change.active && j.change.from == Interim,
		stranded: j.outage.stranded || (j.change.active && j.change.to == Interim),
	}
	s.exhausted = j.failedAt != 0 && len(without(usable.ids(), j.failedVia)) == 0
	if len(usable) > 0 {
		j.usableAt = j.now
	} else if j.request.OnFailure == GiveUp && j.dueOrWake(j.usableAt.Add(respondingWait)) {
		s.exhausted = true
	}
	s.waited = s.exhausted || j.dueOrWake(j.waitEnd(s.responding+s.askingMembers > 0))
	s.trialOver = j.isTrialOver(&s)
	s.stale = len(without(j.attempt.given.IDs, usable.ids())) > 0
	return s
}

// waitEnd returns the time until which the contacts may take; see silentWait.
func (j *joiner) waitEnd(anyResponds bool) mono.Time {
	switch {
	case j.request.OnFailure == GiveUp:
		return j.halfway(j.began, j.request.Deadline.Sub(j.began))
	case anyResponds && j.change.rejoin:
		return j.began.Add(j.rejoinWait())
	case anyResponds:
		return j.halfway(j.began, respondingWait)
	}
	return j.halfway(j.began, silentWait)
}

// halfway returns the time d after from, but no later than halfway to the request's deadline.
func (j *joiner) halfway(from mono.Time, d time.Duration) mono.Time {
	if j.request.Deadline != 0 {
		d = min(d, j.request.Deadline.Sub(from)/2)
	}
	return from.Add(d)
}

// testRivals dials the untested contacts if another node has come to this one, and none of its own
// has responded. The core would need seconds for each to find out that it is down.
func (j *joiner) testRivals(s *situation, usable contacts) {
	if s.responding > 0 || s.untested == 0 {
		return
	}
	if j.contacts.of(visitor).count(func(c *contact) bool { return j.dueOrWake(c.usableAt) }) > 0 {
		j.connectUntested(usable)
	}
}

func (j *joiner) connectUntested(usable contacts) {
	for _, c := range usable {
		if c.status == Untested && j.contacts.connecting() < maxConnecting {
			j.connect(c)
		}
	}
}

// prepareAndJoin takes the next step of an attempt.
func (j *joiner) prepareAndJoin(s *situation, usable contacts) {
	a := &j.attempt
	if s.exhausted && !j.dueOrWake(j.failedAt.Add(retryDelay)) {
		return
	}
	if s.listing && !j.dueOrWake(j.began.Add(fastLookupTime)) {
		return
	}
	up := slices.DeleteFunc(slices.Clone(usable), func(c *contact) bool { return c.status != Up })
	if s.formerNeighbors > 0 && len(usable) > 1 && len(up) == 0 {
		if a.raceEnd == 0 {
			a.raceEnd = j.now.Add(raceTime)
			j.connectUntested(usable)
		}
		if !j.dueOrWake(a.raceEnd) {
			return
		}
	}
	first := usable
	if (s.formerNeighbors > 0 || j.isStandalone()) && len(up) > 0 {
		first = up
	}
	if !j.change.ofRole() && !j.trial.open {
		j.restartAs(firstRole(j.cfg.Mode, j.role, j.reach))
		if !a.tested && j.cfg.Mode == Auto && j.role != Client {
			a.tested = true
			j.start(TestReach{first.ids()})
			return
		}
	}
	j.trial.since, j.failedAt = j.now, 0
	a.given = env.Seeds{IDs: first.ids(), More: len(first) < len(usable) || !s.holdsElection()}
	eager := j.isStandalone() && j.seeds.unconfigured
	j.start(Join{env.Seeds{IDs: slices.Clone(a.given.IDs), More: a.given.More}, j.role == Client, eager})
	j.give(usable.ids(), s)
}

func (j *joiner) found(how step) {
	if hasFailed := j.failedAt != 0 && len(j.failedVia) == 0; hasFailed && !j.dueOrWake(j.failedAt.Add(retryDelay)) {
		return
	}
	switch {
	case how == foundInterim:
		j.restartAs(Interim)
	case j.role == Client:
		j.restartAs(Member)
	}
	j.attempt = attempt{}
	j.start(Join{})
}

// standingCause returns the cause for a periodic report. A rejection stands until a seed relents.
func (j *joiner) standingCause() Cause {
	if j.reported == NotAdmitted && j.otherSeeds().count(func(c *contact) bool { return !c.rejects }) == 0 {
		return NotAdmitted
	}
	return TimedOut
}

// fail ends the request, or reports its trouble unless that has just been done.
func (j *joiner) fail(cause Cause) {
	if j.request.OnFailure == GiveUp {
		j.requested, j.joining = false, false
		j.do(Failed{cause})
		return
	}
	if j.requested && (cause != j.reported || j.dueOrWake(j.reportAt)) {
		j.reported, j.reportAt = cause, j.now.Add(reportInterval)
		j.wakeAt(j.reportAt)
		j.do(Failed{cause})
	}
	if cause == NotAdmitted { // The search finds them again, and they may have changed their minds.
		for _, c := range j.contacts {
			c.retryable = true
		}
	}
}
