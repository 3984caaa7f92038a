package replicas

import (
	"cmp"
	"slices"
)

// A choice is the decision about one call.
type choice struct {
	*Policy
	Call
	all     estimates   // of the eligible replicas that are up
	best    []*estimate // those that should share the next calls
	awaited int         // the highest Match of a new replica that is worth waiting for
}

func (c *choice) add(s *State, index int, picks uint64) {
	if !s.usable() {
		if c.Now.Sub(s.Added) < c.PreferenceTimeout && s.Weight() > 0 {
			c.awaited = max(c.awaited, s.Match)
		}
		return
	}
	c.all = slices.Grow(c.all, 1)[:len(c.all)+1]
	e := &c.all[len(c.all)-1]
	s.estimate(e, &c.Call)
	e.index = index
	if s.errors > 0 && (picks-s.erred.picks < callsPerTrial || c.Now.Sub(s.erred.time) < c.MaxBackoff) {
		e.erring = s.errors
	}
}

// choose returns the replica for the call, or nil. among selects one of several equals.
func (c *choice) choose(t *trials, among func([]*estimate) *estimate) *estimate {
	for i := 0; i < len(c.all) && !c.isSticky; i++ {
		c.all[i].addTimes(&c.Call)
	}
	c.all.judge(c.Policy, &c.Call)
	if c.Affinity {
		c.findInUse()
	} else if c.SpillAt > 0 {
		c.findNearest(c.SpillAt)
	}
	isTied := c.Affinity && len(c.best) > 0
	if len(c.best) == 0 {
		c.findNearest(0)
	}
	if len(c.best) == 0 {
		return nil
	}
	chosen := among(c.best)
	t.countCall(c.Now, chosen.loss)
	if e := c.dueForTrial(t, chosen); e != nil && !isTied && !c.keepsAffinity(chosen, e, among) {
		c.startTrial(t, e, chosen)
		return e
	}
	if c.isFutile(chosen) {
		return nil
	}
	return chosen
}

// isFutile reports whether a call had better end with the refusal that it has got.
func (c *choice) isFutile(chosen *estimate) bool { return c.Declined && chosen.loss > hopelessLoss }

// keepsAffinity reports whether the call would go to chosen even if other were good.
func (c *choice) keepsAffinity(chosen, other *estimate, among func([]*estimate) *estimate) bool {
	return c.isSticky && chosen.loss <= poorLoss && c.outranks(chosen, other) && among([]*estimate{chosen, other}) == chosen
}

// findInUse sets best to the replicas that have calls in flight, unless they fail or are drained.
func (c *choice) findInUse() {
	for i := range c.all {
		if e := &c.all[i]; e.inFlight > 0 && e.avoided != drained && (e.avoided != Failing || e.own.onProbation) {
			c.best = append(c.best, e)
		}
	}
}

// findNearest sets best to the first good replica and those about as near, unless a better zone is
// awaited. If limit is not 0, they must have fewer calls in flight.
func (c *choice) findNearest(limit int) {
	for i := range c.all {
		e := &c.all[i]
		hasRoom := limit == 0 || (e.inFlight < limit && !e.backsOff)
		if e.avoided == "" && hasRoom && (len(c.best) == 0 || c.asNear(e.State, c.best[0].State) || e.relieves(c.best[0])) {
			c.best = append(c.best, e)
		}
	}
	if len(c.best) > 0 && c.awaited > c.best[0].Match {
		c.best = c.best[:0]
	}
}

// outranks reports whether e would get calls beside or instead of other, if both were good.
func (c *choice) outranks(e, other *estimate) bool {
	if (e.Weight() == 0) != (other.Weight() == 0) {
		return e.Weight() > 0
	}
	return e.Match > other.Match || c.asNear(e.State, other.State)
}

// dueForTrial returns a replica that might be a better choice than chosen if the evidence against
// it were outdated, and whose trial is due. It returns nil if there is none.
func (c *choice) dueForTrial(t *trials, chosen *estimate) (oldest *estimate) {
	var oldestAgainst *Evidence
	for i := range c.all {
		e := &c.all[i]
		if !c.isFutile(chosen) && slices.Contains(c.best, e) { // The best are tested by their calls.
			continue
		}
		against, _ := e.against()
		if against == nil || !c.mayBeBetter(e, chosen) {
			continue
		}
		isOlder := oldest == nil || against.tested.time.Before(oldestAgainst.tested.time)
		cost := c.trialCost(e, chosen)
		if isOlder && t.isDue(c.Policy, against, c.Now, cost) && t.hasEarned(against, e, chosen, c.Now, cost) {
			oldest, oldestAgainst = e, against
		}
	}
	return oldest
}

// mayBeBetter reports whether e would get calls instead of chosen, if it turned out to be good.
func (c *choice) mayBeBetter(e, chosen *estimate) bool {
	isSaturated := c.SpillAt > 0 && !c.Affinity && chosen.inFlight >= c.SpillAt
	mayBe := (e.avoided != "" && (isSaturated || c.outranks(e, chosen))) ||
		(chosen.loss > poorLoss && e.loss > lossMargin) ||
		(chosen.backsOff && e.loss > hopelessLoss) || // After the refusal, a trial might lack the time.
		chosen.isOutrunBy(&estimate{State: e.State, erring: e.erring})
	return mayBe && e.avoided != Declining && e.avoided != drained && c.hasTimeFor(e.Latency)
}

// trialCost returns the share of a call that a failed trial of e would lose, compared with chosen.
// It is 0 if earlier trials have shown that e is merely late.
func (c *choice) trialCost(e, chosen *estimate) float64 {
	isLate := e.avoided == Backlogged && e.lateFrom == nil && (e.timesFrom.isConfirmed || e.timesFrom.headStart > 0)
	switch {
	case c.isFutile(chosen):
		return 1
	case chosen.loss > hopelessLoss:
		return minTrialCost
	case isLate && e.loss <= chosen.loss+lossMargin && c.outranks(e, chosen):
		return 0
	case e.avoided == Failing && c.outranks(e, chosen):
		return max(1-chosen.loss/e.loss, minTrialCost)
	}
	return 1
}

func (c *choice) startTrial(t *trials, e, chosen *estimate) {
	against, why := e.against()
	loss, chance := chosen.loss, 0.0
	if c.isFutile(chosen) {
		loss = 0
	}
	if c.outranks(e, chosen) { // Its rank gives it the benefit of the doubt.
		chance = cmp.Or(against.chance, 1) * min(loss, maxChance)
	}
	if c.trialCost(e, chosen) == 0 {
		loss = 1 // It is then charged for no lost call.
		t.lateAt = t.picks
		e.lateTrials = min(e.lateTrials+1, maxLateTrials)
		against.headStart = max(against.headStart-1, 0)
	}
	t.replacedTime = chosen.time()
	t.startTrial(c.Policy, &against.retest, why, c.Now, loss)
	against.chance = chance
}

// news returns why e has lost the call to chosen despite its rank, unless that has been reported.
func (c *choice) news(e, chosen *estimate) Reason {
	if e == chosen && len(c.all) > 1 {
		for _, from := range e.evidence(new([2]*Evidence)) {
			from.reported = false
		}
	}
	if e == chosen || e.avoided == "" || e.avoided == Declining || !c.outranks(e, chosen) {
		return ""
	}
	against, why := e.against()
	if against == nil || against.reported {
		return ""
	}
	against.reported = true
	return why
}
