package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Runs are placed like pointers, on the same branches and with the same lease tokens and window,
// but by key range (docs/protocol/runs.md). Messages and table changes only record the change,
// and wake the run. reconcile then derives everything else from the run's state.

// runs is the Placer's state for runs.
type runs struct {
	states    map[*pointers.Run]*runState
	offers    map[uint64]*offer // by ID
	plans     rangePlans
	movedAt   mono.Time // when the plans last changed
	sending   []*holder // those with offers or slices to send, in the order of their turns
	suppliers []*supplier
	receipts  []outgoingReceipt
	tries     []cachedTrie                  // most recently built last
	relayed   map[*saltState]pointers.Slice // see relay
	lastLimit wire.Limit                    // the last one that a slice has reached
	expanding int                           // chunks of expanded pointers that await their acknowledgements
	work      int                           // done in this step, in objects hashed
	catalogs  map[idspace.ID]*heldCatalog
}

// runState is the Placer's state for one run.
type runState struct {
	*pointers.Run
	inbound    []*inbound // one per source
	salts      []saltState
	createdAt  mono.Time      // of the first call of reconcile
	wakeAt     mono.Time      // collects the next deadline during reconcile
	trimAt     mono.Time      // when slices that are not needed are released; 0 for never
	margin     int            // objects to add to estimates, after a slice has turned out too large
	shedFor    keyrange.Range // the keys to which shedUntil has last reduced the slices
	ownRemoved catalog.Bitmap
}

// saltState is the state of a run under one salt.
type saltState struct {
	input
	needed    keyrange.Range // the keys of all sources
	root      keyrange.Range // the keys of input of which this node is the root
	stuck     keyrange.Range // the keys of input that cannot be forwarded yet
	moving    keyrange.Range // the keys of input that are on their way to their roots
	offers    []*offer
	expansion *expansion // or nil
}

const (
	// runStepWork bounds a step. Building a trie of so many objects takes a few milliseconds.
	runStepWork = 8192
	// reconcileWork is the least that one call of reconcile counts for.
	reconcileWork = 128
	// runStepDelay is the pause after a step that has reached runStepWork.
	runStepDelay = time.Millisecond
)

// ArmRuns sets the timer for the run that is due next. It must be called at the end of each step.
func (pl *Placer) ArmRuns(e env.Env) {
	r, at := pl.Store.NextRun()
	if r == nil || at >= forever {
		return
	}
	if pl.stepIsFull() {
		at = max(at, e.Now().Add(runStepDelay))
	}
	pl.arm(e, timerRuns, at)
}

// onRuns handles timerRuns.
func (pl *Placer) onRuns(e env.Env) {
	for pl.beginStep(); ; pl.charge(reconcileWork) {
		if !pl.runIsDue(e) {
			pl.wakeWaitingRuns(e)
		}
		if !pl.runIsDue(e) || pl.stepIsFull() {
			break
		}
		r, _ := pl.Store.NextRun()
		pl.reconcile(e, pl.stateOf(r))
	}
	pl.sendReceipts(e)
	pl.armExpiry(e, 0)
	pl.armCheck(e)
}

func (pl *Placer) runIsDue(e env.Env) bool {
	r, at := pl.Store.NextRun()
	return r != nil && at <= e.Now()
}

func (pl *Placer) beginStep() { pl.runs.work = 0 }

// charge counts work, in objects hashed, toward the limit of the current step.
func (pl *Placer) charge(work int) { pl.runs.work += work }

func (pl *Placer) stepIsFull() bool { return pl.runs.work >= runStepWork }

func (pl *Placer) stateOf(r *pointers.Run) *runState {
	st := pl.runs.states[r]
	if st == nil {
		st = &runState{Run: r, salts: make([]saltState, r.Record.Salts())}
		pl.runs.states[r] = st
	}
	return st
}

func (pl *Placer) deleteRun(st *runState) {
	delete(pl.runs.states, st.Run)
	pl.Store.DeleteRun(st.Run)
}

// due reports whether a deadline has passed. If not, it has the run woken then.
func (st *runState) due(e env.Env, at mono.Time) bool {
	if at > e.Now() {
		st.wakeBy(at)
	}
	return at <= e.Now()
}

func (st *runState) wakeBy(at mono.Time) { st.wakeAt = min(st.wakeAt, at) }

// reconcile brings the slices, offers and receipts of a run in line with its sources.
func (pl *Placer) reconcile(e env.Env, st *runState) {
	st.wakeAt, st.createdAt = forever, cmp.Or(st.createdAt, e.Now())
	if st.Own != nil {
		pl.syncOwn(e, st)
	}
	pl.expireSources(e, st)
	pl.trim(e, st)
	pl.pullLacking(e, st)
	if st.Stale || st.delayEnds(e) {
		st.Stale = false
		for salt := range st.salts {
			pl.forward(e, st, salt)
		}
		st.delayEnds(e) // for its deadline
	}
	for salt := range st.salts {
		for _, o := range st.salts[salt].offers {
			pl.supply(st, o)
			pl.poll(e, st, o)
		}
		pl.expand(e, st, salt)
		p := pl.progress(e, st, salt)
		st.Progress[salt], st.salts[salt].moving = p, p.Missing.Minus(p.Refused)
	}
	pl.report(e, st)
	if len(st.Sources) == 0 && st.NumHeld() == 0 {
		pl.deleteRun(st)
		return
	}
	pl.Store.Sleep(st.Run, st.wakeAt)
	if st.Stale {
		pl.Store.Wake(st.Run)
	}
}

// wake makes a run due, unless it has been deleted.
func (pl *Placer) wake(st *runState) {
	if pl.runs.states[st.Run] == st {
		pl.Store.Wake(st.Run)
	}
}

// expireSources drops the sources that have ended, and updates st.inbound to match the others.
func (pl *Placer) expireSources(e env.Env, st *runState) {
	for _, src := range slices.Clone(st.Sources) {
		if st.due(e, min(src.Header.Expires(), cmp.Or(src.EndAt, forever))) {
			pl.Store.DropSource(src, e.Now())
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

// A cachedTrie is the whole list of a run under another salt than the stored one.
type cachedTrie struct {
	run  *pointers.Run
	list *batch.CompactList
}

// maxCachedTries is enough for the runs that neighbors pull at about the same time.
const maxCachedTries = 8

// listOf returns the list with the held objects of a run under a salt. It returns nil if there are
// none, or if the server has signed tries that contradict each other.
func (pl *Placer) listOf(r *pointers.Run, salt int) *batch.CompactList {
	stored := r.Slice(salt).List
	if stored == nil || stored.Salt() == salt {
		return stored
	}
	for _, t := range pl.runs.tries {
		if t.run == r && (t.list == nil || t.list.Salt() == salt) {
			return t.list
		}
	}
	pl.charge(stored.Len())
	list, _ := batch.OpenGUIDs(pl.cfg.Space, r.Record, salt, stored.GUIDs()) // nil on an error
	if len(pl.runs.tries) == maxCachedTries {
		pl.runs.tries = slices.Delete(pl.runs.tries, 0, 1)
	}
	pl.runs.tries = append(pl.runs.tries, cachedTrie{r, list})
	return list
}

func (pl *Placer) clearTries() { pl.runs.tries = nil }
