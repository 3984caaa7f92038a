package publish

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// OnPublishRun starts serving the objects of a run and publishes them. The outcome lists the
// objects that too few roots have stored. They are served afterwards only if they were before.
func (p *Publisher) OnPublishRun(e env.Env, m *env.PublishRunRequest) {
	if !p.checkCall(e, m.Call, pointers.Key{App: m.List.App}) || !checkMember(e, p.Router, m.Call) {
		return
	}
	if !p.runs.publish(e, m) {
		p.refuseOverLimit(e, m.Call)
	}
}

// OnWithdrawRuns withdraws whole runs, with one signature each. Their holders keep them for a
// while, in case this node restarts.
func (p *Publisher) OnWithdrawRuns(e env.Env, m *env.WithdrawRunsRequest) {
	p.runWaits.add(e, p.runs.withdraw(e, m.Keep, env.Draining), deadlineOrDefault(e, m.Deadline), func(e env.Env) {
		endWith(e, m.Call, env.OK)
	})
}

// RenewRuns signs the runs whose headers are due, or that have none because they are from before a
// restart. It must be called when this node has joined.
func (p *Publisher) RenewRuns(e env.Env) { p.runs.renew(e) }

// RunStatus returns which objects of runs are not placed, and why.
func (p *Publisher) RunStatus() (s pointers.RunStatus) { return p.runs.status() }

// OnRunProgress is called from within package placement, so it defers the calls to a timer.
func (p *Publisher) OnRunProgress(e env.Env, seg *pointers.Segment) {
	seg.State.Restoring = seg.State.Restoring && p.Store.RunTable.Unplaced(seg, p.cfg.Acks) > 0
	if p.runs.isAwaited(seg) || len(p.runWaits.pending)+len(p.removals.pending) > 0 {
		p.timers.arm(e, timerRunCalls, e.Now())
	}
}

// onRunCalls ends the calls, removals and waits that are decided or have timed out.
func (p *Publisher) onRunCalls(e env.Env) {
	p.runs.evaluate(e)
	p.removals.evaluate(e)
	p.runWaits.endSettled(e)
}
