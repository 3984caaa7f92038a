package replicas

import (
	"math"
	"time"
)

// Evidence against a replica keeps calls away, so only a trial can show that it has recovered: a
// call that goes there as if the evidence did not exist. A trial is priced by its harm, a lost call
// or a late reply. For each, all replicas and objects of a picker share one budget.

const (
	// The interval between the trials of a replica grows while they fail, up to the longer of
	// Policy.MaxBackoff and the time that callsPerTrial calls take.
	callsPerTrial    = 200
	maxTrialInterval = 5 * time.Minute
	// All trials together may fail trialsPerBudget times as often, and trialBurst times in a row.
	trialsPerBudget = 3
	trialBurst      = 4
	// Cheap trials may be more frequent, by a factor of up to 1/minTrialCost.
	minTrialCost = 0.1
	// The interval quadruples up to longInterval. Then it doubles, so that a replica that recovers
	// waits about as long as it has failed.
	longInterval = 10 * time.Second
	// Trials go on while their failures are more likely than significance at the alternative too.
	significance = 0.05
	// maxChance bounds their number, because the alternative gets no calls meanwhile.
	maxChance = 0.8
	// Each success shortens the interval by one part in forgiveness.
	forgiveness = 100
	// Late trials warm a replica up. One in callsPerLateTrial spares the 95th percentile.
	callsPerLateTrial = 25
	// After maxLateTrials without a quick reply, one in callsPerTrial spares the 99th percentile.
	maxLateTrials = 128
	// Late replies may add delayPerCall to the mean time of a call, and delayBurst in a row. The unit
	// is the time of a call at the alternative.
	delayPerCall, delayBurst = 0.5, 500
)

// A moment is a point in a picker's history.
type moment struct {
	time  time.Time
	picks uint64
}

// retest schedules the trials that test one piece of Evidence.
type retest struct {
	tested       moment        // the latest result
	took         time.Duration // of the latest failure
	interval     time.Duration
	isConfirmed  bool   // by a trial; further ones need tokens
	onProbation  bool   // the trials so far speak for the replica, so the next is due at once
	trial        Reason // what the trial in flight tests; or empty
	trialEnds    time.Time
	hasLapsed    bool    // calls have paused since a short outage, so it is ignored until a failure
	replacedLoss float64 // the loss of the call that it has replaced
	chance       float64 // that the alternative would have failed the latest trials too; 0 before the first
	headStart    int     // brings late trials forward; at callsPerLateTrial, the next is due at once
	reported     bool    // Picker.Avoided has been called since the replica was last chosen
}

// trials holds the budgets for trials: a token bucket with a token for each call that trials lose
// beyond those that would have failed anyway, and one for the delay that they add.
type trials struct {
	picks        uint64
	debt         float64       // the tokens that the bucket lacks
	refilled     time.Time     // by the latest call
	idle         time.Duration // before it
	delay        float64       // the debt of the second bucket
	lateAt       uint64        // picks at the latest trial that could only be late
	replacedTime time.Duration // of the call that the latest trial has replaced
}

// countCall adds the tokens that a call and the time since the previous one have earned. Trials
// have more to gain if the call's loss is high. If it is certain, they need no tokens.
func (t *trials) countCall(now time.Time, loss float64) {
	t.picks++
	forCall := float64(trialsPerBudget)/callsPerTrial + loss*(1-loss)/8
	t.debt = max(0, t.debt-forCall-float64(now.Sub(t.refilled))/float64(maxTrialInterval))
	t.delay = max(0, t.delay-delayPerCall)
	t.idle, t.refilled = now.Sub(t.refilled), now
}

// isDue reports whether e should get a trial, at the given cost. The longer evidence is overdue,
// the more it may overdraw the budget, so each gets its turn.
func (t *trials) isDue(p *Policy, e *Evidence, now time.Time, cost float64) bool {
	if now.Before(e.trialEnds) || e.backlog.isRecent(now, p.MaxBackoff) {
		return false
	}
	if e.onProbation || cost == 0 {
		return true
	}
	age := float64(now.Sub(e.tested.time))
	longest := float64(p.MaxBackoff)
	if loss := e.loss.value(); loss > lossMargin { // A mild rate takes more calls to confirm.
		longest *= loss * cost
	}
	longest = max(longest, cost*callsPerTrial*age/float64(t.picks+1-e.tested.picks))
	longest = min(longest, float64(maxTrialInterval))
	if age < min(float64(max(e.interval, p.MinBackoff)), longest) {
		return false
	}
	return !e.isConfirmed || cost == minTrialCost || t.debt <= trialBurst+math.Log2(max(cost*age/longest, 1))
}

// hasEarned reports whether the calls that have avoided a slow replica have saved the time that a
// trial may cost: one late reply if cost is 0, and otherwise a queue that fills up again.
func (t *trials) hasEarned(against *Evidence, slow, chosen *estimate, now time.Time, cost float64) bool {
	isOverdue := now.Sub(against.tested.time) >= maxTrialInterval
	excess := float64(min(slow.Latency, chosen.Latency)+slow.service.high-chosen.time()) / float64(chosen.time()+timeMargin)
	if cost == 0 {
		if slow.lateTrials == maxLateTrials && float64(t.picks-t.lateAt) < max(callsPerTrial, excess/delayPerCall) {
			return isOverdue
		}
		calls := max(callsPerLateTrial, excess/delayPerCall) * float64(callsPerLateTrial-against.headStart) / callsPerLateTrial
		return isOverdue || (t.delay <= delayBurst && float64(t.picks-max(t.lateAt, against.tested.picks)) >= calls)
	}
	calls := min((minSamples+1)*max(excess, 0)*excess, callsPerTrial) // The longer the queue, the more calls were in it.
	return isOverdue || float64(t.picks-against.tested.picks) >= calls || (against.onProbation && !isSlower(slow.time(), chosen.time()))
}

// startTrial starts a trial instead of a call with the given loss, and charges it as a failure.
func (t *trials) startTrial(p *Policy, r *retest, why Reason, now time.Time, loss float64) {
	r.replacedLoss = loss
	t.charge(r, 1-loss)
	r.hasLapsed = why == Failing && !r.onProbation && r.interval < p.MaxBackoff && t.idle > max(2*r.interval, r.took)
	if !r.onProbation {
		r.interval = max(r.interval, min(now.Sub(r.tested.time), p.MaxBackoff))
	}
	lasts := max(2*r.took, p.MaxBackoff)
	if p.Affinity { // Related calls must soon be able to follow.
		lasts = 2*r.took + p.MinBackoff
	}
	r.trial, r.trialEnds = why, now.Add(min(lasts, maxTrialInterval))
}

// charge adds lost calls to the debt, or subtracts them. The trial that confirms evidence is free.
func (t *trials) charge(r *retest, calls float64) {
	if r.isConfirmed {
		t.debt = max(0, t.debt+calls)
	}
}

// hasSurvived reports whether a trial has lasted much longer than a failure takes, and waits for
// nothing. A connection has no other result until it is closed.
func (e *Evidence) hasSurvived(now time.Time) bool {
	return e.trial == Failing && !now.Before(e.trialEnds) && len(e.backlog.waits) == 0
}

// voidTrial ends a trial that has no result.
func (t *trials) voidTrial(r *retest) {
	r.trial, r.trialEnds = "", time.Time{}
	t.charge(r, r.replacedLoss-1)
}

func (t *trials) failTrial(r *retest, now time.Time) {
	r.onProbation = r.trial == Failing && r.chance > significance
	r.trial, r.trialEnds = "", time.Time{}
	if r.onProbation {
		return
	}
	r.chance, r.isConfirmed = 0, true
	if r.interval < longInterval {
		r.interval *= 2
	}
	r.interval = min(2*r.interval, maxTrialInterval)
	r.tested = moment{now, t.picks}
}
