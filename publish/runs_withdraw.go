package publish

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A runWait waits until the holders of runs know of a withdrawal.
type runWait struct {
	segments []*pointers.Segment // those that are still settling
	until    mono.Time           // extended whenever one has settled
	deadline mono.Time
	done     func(env.Env)
}

// awaitRuns calls done when the segments have settled, when none has for Config.Retry, or at the
// deadline. A holder that misses a withdrawal gets it later, or lets the run expire.
func (p *Publisher) awaitRuns(e env.Env, segments []*pointers.Segment, deadline mono.Time, done func(env.Env)) {
	p.runWaits = append(p.runWaits, &runWait{segments, e.Now().Add(p.cfg.Retry), deadline, done})
	p.arm(e, timerRunCalls, e.Now())
}

func (p *Publisher) endRunWaits(e env.Env) {
	var ended []*runWait
	p.runWaits = slices.DeleteFunc(p.runWaits, func(w *runWait) bool {
		before := len(w.segments)
		w.segments = slices.DeleteFunc(w.segments, settled)
		if len(w.segments) < before {
			w.until = e.Now().Add(p.cfg.Retry)
		}
		if at := min(w.until, w.deadline); len(w.segments) > 0 && at > e.Now() {
			p.arm(e, timerRunCalls, at)
			return false
		}
		ended = append(ended, w)
		return true
	})
	for _, w := range ended {
		w.done(e)
	}
}

func settled(seg *pointers.Segment) bool {
	r := seg.State.Run
	return r == nil || (!r.Stale && !slices.ContainsFunc(r.Progress, func(at pointers.Progress) bool { return at.Settling }))
}

// stopServing removes the objects of a withdrawal from the served set. If any were in runs, the
// withdrawal also waits for their holders, which its tombstones need not pass.
func (p *Publisher) stopServing(e env.Env, pub *publication) {
	var segments []*pointers.Segment
	for _, guid := range pub.objects {
		for _, m := range p.Served.SegmentsOf(pub.key(guid)) {
			if !slices.Contains(segments, m.Segment) {
				segments = append(segments, m.Segment)
			}
		}
		p.Served.Remove(pub.key(guid))
	}
	if len(segments) > 0 {
		p.awaitHolders(e, pub, segments)
	}
}

// awaitHolders keeps pub from completing while the segments settle.
func (p *Publisher) awaitHolders(e env.Env, pub *publication, segments []*pointers.Segment) {
	pub.awaitsRuns = true
	p.awaitRuns(e, segments, p.deadline(e, 0), func(e env.Env) {
		pub.awaitsRuns = false
		p.evaluate(e, pub)
	})
}

// OnWithdrawRuns withdraws whole runs, with one signature each. Their holders keep them for a
// while, in case this node restarts.
func (p *Publisher) OnWithdrawRuns(e env.Env, m *env.WithdrawRunsRequest) {
	p.awaitRuns(e, p.withdrawRuns(e, m.Keep, env.Draining), p.deadline(e, m.Deadline), func(e env.Env) {
		e.Deliver(&env.Outcome{Call: m.Call, Status: env.OK})
	})
}

// withdrawRuns withdraws and returns the runs of the applications that are not kept. The calls that
// publish them fail with the status why.
func (p *Publisher) withdrawRuns(e env.Env, keep func(app string) bool, why env.Status) []*pointers.Segment {
	segments := p.Served.ReleaseSegments(keep)
	for _, seg := range segments {
		if seg.State.Run != nil {
			rec := p.runRecord(seg, true)
			p.Runs.ServeRun(e, seg, p.sign(e, rec), rec)
		}
	}
	p.runCalls = slices.DeleteFunc(p.runCalls, func(c *runCall) bool {
		if !keep(c.seg.App) {
			e.Deliver(&env.Outcome{Call: c.call, Status: why})
		}
		return !keep(c.seg.App)
	})
	return segments
}
