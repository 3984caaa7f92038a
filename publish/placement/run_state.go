package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// runStates holds the state of each stored run, and meters the work that one step does on runs.
//
// Invariant: a run has at most one state, and is not woken after its deletion.
type runStates struct {
	space    idspace.Space
	runTable *pointers.RunTable

	byRun map[*pointers.Run]*runState
	tries []cachedTrie // most recently built last
	work  int          // done in this step, in objects hashed
}

// runState is the placement state of one run.
type runState struct {
	*pointers.Run
	inbound    []*inbound // one per source
	ended      []endedSource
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
	needed     keyrange.Range // the keys of all sources
	root       keyrange.Range // the keys of input of which this node is the root
	stuck      keyrange.Range // the keys of input that cannot be forwarded yet
	moving     keyrange.Range // the keys of input that are on their way to their roots
	settling   keyrange.Range // the keys among which a removal is not confirmed yet
	offers     []*offer
	ended      []*offer  // see awaitEnd
	disputeEnd mono.Time // see disputeLasts
}

// due reports whether a deadline has passed. If not, it has the run woken then.
func (st *runState) due(e env.Env, at mono.Time) bool {
	if at > e.Now() {
		st.wakeBy(at)
	}
	return at <= e.Now()
}

func (st *runState) wakeBy(at mono.Time) { st.wakeAt = min(st.wakeAt, at) }

func (rs *runStates) ensure(r *pointers.Run) *runState {
	st := rs.byRun[r]
	if st == nil {
		st = &runState{Run: r, salts: make([]saltState, r.Record.Salts())}
		rs.byRun[r] = st
	}
	return st
}

func (rs *runStates) delete(st *runState) {
	delete(rs.byRun, st.Run)
	rs.runTable.Delete(st.Run)
}

// wake makes a run due, unless it has been deleted.
func (rs *runStates) wake(st *runState) {
	if rs.byRun[st.Run] == st {
		rs.runTable.Wake(st.Run)
	}
}

func (rs *runStates) anyDue(e env.Env) bool {
	r, at := rs.runTable.Next()
	return r != nil && at <= e.Now()
}

const (
	// runStepWork bounds a step. Building a trie of so many objects takes up to about 20 ms.
	runStepWork = 8192
	// reconcileWork is the least that one call of reconcile counts for.
	reconcileWork = 128
	// runStepDelay is the pause after a step that has reached runStepWork.
	runStepDelay = time.Millisecond
)

func (rs *runStates) beginStep() { rs.work = 0 }

// charge counts work, in objects hashed, toward the limit of the current step.
func (rs *runStates) charge(work int) { rs.work += work }

func (rs *runStates) stepIsFull() bool { return rs.work >= runStepWork }

// A cachedTrie is the whole list of a run under another salt than the stored one.
type cachedTrie struct {
	run  *pointers.Run
	list *batch.CompactList
}

// maxCachedTries is enough for the runs that neighbors pull at about the same time.
const maxCachedTries = 8

// listOf returns the list with the held objects of a run under a salt. It returns nil if there are
// none, or if the server has signed tries that contradict each other.
func (rs *runStates) listOf(r *pointers.Run, salt int) *batch.CompactList {
	stored := r.Slice(salt).List
	if stored == nil || stored.Salt() == salt {
		return stored
	}
	for _, t := range rs.tries {
		if t.run == r && (t.list == nil || t.list.Salt() == salt) {
			return t.list
		}
	}
	rs.charge(stored.Len())
	list, _ := batch.OpenGUIDs(rs.space, r.Record, salt, stored.GUIDs()) // nil on an error
	if len(rs.tries) == maxCachedTries {
		rs.tries = slices.Delete(rs.tries, 0, 1)
	}
	rs.tries = append(rs.tries, cachedTrie{r, list})
	return list
}
