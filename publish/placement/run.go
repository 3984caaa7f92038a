package placement

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// runs places runs like pointers, on the same branches and with the same lease tokens and window,
// but by key range (docs/protocol/runs.md).
//
// Invariant: messages and table changes only record the change, and wake the run. reconcile then
// derives everything else from the run's state.
type runs struct {
	self     idspace.ID
	space    idspace.Space
	runTable *pointers.RunTable
	tables   *surrogate.Tables
	isolated func() bool // may be nil
	trusting bool
	timers   *timers
	mover    *mover
	servers  *servers
	full     *fullBranches
	states   *runStates
	receipts *receipts
	offers   *offers
	pulls    *pulls
	responds func(peer idspace.ID) bool
	armToken func(env.Env)

	publisher RunPublisher // needed only for own runs
}

// onTimer handles timerRuns.
func (rn *runs) onTimer(e env.Env) {
	for rn.states.beginStep(); ; rn.states.charge(reconcileWork) {
		if !rn.states.anyDue(e) {
			rn.pulls.wakeWaitingRuns(e)
		}
		if !rn.states.anyDue(e) || rn.states.stepIsFull() {
			break
		}
		r, _ := rn.runTable.Next()
		rn.reconcile(e, rn.states.ensure(r))
	}
	rn.receipts.send(e)
	rn.timers.armExpiry(e, 0)
	rn.timers.armCheck(e)
}

// reconcile brings the slices, offers and receipts of a run in line with its sources.
func (rn *runs) reconcile(e env.Env, st *runState) {
	st.wakeAt, st.createdAt = forever, cmp.Or(st.createdAt, e.Now())
	if st.Own != nil {
		rn.syncOwn(e, st)
	}
	rn.expireSources(e, st)
	rn.noteStrays(e, st)
	rn.pulls.trim(e, st)
	rn.pulls.pullLacking(e, st)
	if st.Stale || st.delayEnds(e) {
		st.Stale = false
		for salt := range st.salts {
			rn.forward(e, st, salt)
		}
		st.delayEnds(e) // for its deadline
	}
	rn.offers.expireVacating(e, st)
	for salt := range st.salts {
		for _, o := range st.salts[salt].offers {
			rn.offers.supply(st, o)
			rn.offers.poll(e, st, o)
		}
		p := rn.progress(e, st, salt)
		st.Progress[salt], st.salts[salt].moving = p, p.Missing.Minus(p.Refused)
	}
	rn.report(e, st)
	if len(st.Sources) == 0 && st.NumHeld() == 0 && !st.awaitsEnds() {
		rn.states.delete(st)
		return
	}
	rn.runTable.Sleep(st.Run, st.wakeAt)
	if st.Stale {
		rn.runTable.Wake(st.Run)
	}
}

// expireSources drops the sources that have ended, and updates st.inbound to match the others.
func (rn *runs) expireSources(e env.Env, st *runState) {
	for _, src := range slices.Clone(st.Sources) {
		if st.due(e, min(src.Header.Expires(), cmp.Or(src.EndAt, forever))) {
			rn.runTable.DropSource(src, e.Now())
		} else {
			st.inboundOf(src)
		}
	}
	st.inbound = slices.DeleteFunc(st.inbound, func(in *inbound) bool {
		gone := !slices.Contains(st.Sources, in.Source)
		if gone {
			in.endPull()
		}
		return gone
	})
}

// busy reports whether a hand-over must wait for runs. to is the joining node, or zero if
// this node is leaving.
func (rn *runs) busy(to idspace.ID) bool {
	r, at := rn.runTable.Next()
	woken := r != nil && at < 0
	return woken || rn.offers.busy(to)
}
