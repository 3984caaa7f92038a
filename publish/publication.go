package publish

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// publications holds the running publications, and decides when each has succeeded or failed.
type publications struct {
	self       idspace.ID
	space      idspace.Space
	generation uint64
	roots      int
	acks       int
	router     Router
	placement  Placement
	store      *pointers.Store
	served     *pointers.Served

	timers    *timers
	departure *departure
	signer    *signer
	samples   *samples
	audits    *audits
	requests  *requests
	waiters   *waiters
	runWaits  *runWaits

	singles map[pointers.Key]*publication
	batches map[uint64]*publication // keyed by sequence counter
}

// publication tracks a record signed by this node until the roots of its objects have replied. The
// record states that this node serves the objects or, if withdrawn is set, no longer does.
//
//	begin ──► in flight ──► decided: each object has a quorum, ──► all roots have replied:
//	              │         or can no longer reach one.            state is deleted
//	              │         The caller is notified
//	              └──► deadline: the caller is notified, and failed objects are withdrawn
//
// A single-object record travels in routed requests, and roots can give a reason for refusing it
// (single.go). A batch record is forwarded by package placement (batch.go). This file has the
// logic common to both.
type publication struct {
	app        string
	objects    []idspace.ID
	withdrawn  bool
	awaitsRuns bool         // see stopServing
	superseded []idspace.ID // further objects of the call, which a later one has published again
	sequence   pointers.Sequence
	waiters    []*waiter
	leave      *leaveState     // the graceful leave that this withdrawal is part of, or nil
	served     *pointers.Batch // the batch being served; nil for single objects and withdrawals

	tallies    []tally              // parallel to objects
	index      map[idspace.ID]int32 // position of each object in objects; only for batches
	undecided  int                  // objects whose result still depends on outstanding replies
	unanswered int                  // outstanding replies, one per root and object

	*single // nil for a batch
}

func (pub *publication) key(guid idspace.ID) pointers.Key {
	return pointers.Key{GUID: guid, App: pub.app}
}

// tally counts the successful and failed replies of one object's roots.
type tally struct {
	object         *pointers.Object // nil for a withdrawal
	placed, failed int
}

func (a *tally) decided(roots, acks int) bool { return a.placed >= acks || roots-a.failed < acks }

// begin assigns the next sequence number to pub and initializes its reply counters.
func (ps *publications) begin(pub *publication) {
	pub.sequence = ps.signer.nextSequence()
	pub.tallies = make([]tally, len(pub.objects))
	pub.undecided, pub.unanswered = len(pub.objects), len(pub.objects)*ps.roots
}

// count records one root's reply about object i of pub. The caller must call evaluate afterwards.
func (ps *publications) count(pub *publication, i int32, placed bool) {
	a := &pub.tallies[i]
	before := a.decided(ps.roots, ps.acks)
	if placed {
		a.placed++
	} else {
		a.failed++
	}
	if !before && a.decided(ps.roots, ps.acks) {
		pub.undecided--
	}
	pub.unanswered--
	if o := a.object; placed && o != nil {
		o.AnyAck = true
		if a.placed == ps.acks {
			ps.served.MarkPlaced(o)
		}
	}
}

// evaluate notifies the callers waiting for pub once its result is known, and deletes pub once all
// roots have replied.
func (ps *publications) evaluate(e env.Env, pub *publication) {
	all := pub.unanswered == 0
	if all && (pub.awaitsRuns || ps.awaitsCopies(e, pub)) {
		return
	}
	if all {
		ps.remove(pub)
		ps.departure.countWithdrawn(e, pub)
	}
	switch {
	case all && pub.single != nil:
		ps.audits.addImplausibleRoots(e, pub)
	case all && pub.served != nil:
		ps.samples.addBatch(e, pub.served)
	}
	switch {
	case pub.undecided > 0:
	case pub.withdrawn && !all:
		ps.waiters.shortenDeadlines(e, pub)
	case !all && ps.awaitsCopies(e, pub):
	default:
		for _, w := range slices.Clone(pub.waiters) {
			if all || !w.explain {
				ps.end(e, w, ps.status(pub))
			}
		}
	}
}

// status returns the result of a publication that has enough replies to succeed or fail. For a
// batch the result is always OK, and the outcome lists the individual objects that failed.
func (ps *publications) status(pub *publication) env.Status {
	if pub.single != nil && pub.tallies[0].placed < ps.acks {
		return env.Limit
	}
	return env.OK
}

// missing lists the objects of pub that too few roots have acknowledged. It omits an object if a
// later call has reversed pub's publish or withdrawal of that object.
func (ps *publications) missing(pub *publication) (missing []idspace.ID) {
	for i, guid := range pub.objects {
		if pub.tallies[i].placed < ps.acks && ps.served.Has(pub.key(guid)) != pub.withdrawn {
			missing = append(missing, guid)
		}
	}
	return missing
}

// end delivers the outcome to the waiting call w. After a failure, it also withdraws the objects
// that could not be published.
func (ps *publications) end(e env.Env, w *waiter, status env.Status) {
	ps.waiters.release(e, w)
	o := &env.Outcome{Call: w.call, Status: status}
	if w.pub.single != nil {
		w.pub.fillOutcome(w, o)
	} else {
		ps.addFailures(w.pub, o)
	}
	e.Deliver(o)
	if status != env.OK {
		ps.rollBack(e, w.pub, status)
	}
}

// onDeadline ends a call whose deadline has passed.
func (ps *publications) onDeadline(e env.Env, call env.Call) {
	w := ps.waiters.byCall[call]
	if w == nil {
		return
	}
	status := env.TimedOut
	switch {
	case w.pub.undecided == 0 && ps.status(w.pub) == env.OK: // the quorum was reached
		status = env.OK
	case w.pub.single != nil && w.pub.invalid() > ps.roots-ps.acks:
		status = env.Invalid
	}
	ps.end(e, w, status)
}

// cancel abandons call, if it waits for a publication.
func (ps *publications) cancel(e env.Env, call env.Call) {
	if w := ps.waiters.byCall[call]; w != nil {
		ps.waiters.release(e, w)
		ps.rollBack(e, w.pub, env.TimedOut)
	}
}

// rollBack undoes a publish whose callers were told that it failed: it withdraws the objects that
// too few roots have acknowledged. It does nothing while other callers still wait for pub.
func (ps *publications) rollBack(e env.Env, pub *publication, why env.Status) {
	if pub.withdrawn || len(pub.waiters) > 0 || ps.departure.isLeaving() {
		return
	}
	var failed []idspace.ID
	for _, guid := range ps.missing(pub) {
		if key := pub.key(guid); ps.shouldRollBack(pub, key, why) {
			ps.served.Remove(key)
			failed = append(failed, guid)
		}
	}
	ps.withdrawFailed(e, pub.app, failed)
}

// withdrawFailed sends tombstones for objects that a failed publish has left unserved.
func (ps *publications) withdrawFailed(e env.Env, app string, failed []idspace.ID) {
	if len(failed) >= minBatch {
		ps.beginBatch(e, &publication{app: app, objects: failed, withdrawn: true}, ps.build(failed), e.Now().Add(giveUpTime))
		return
	}
	for _, guid := range failed {
		ps.beginSingle(e, pointers.Key{GUID: guid, App: app}, &publication{withdrawn: true})
	}
}

// shouldRollBack reports whether the object key must no longer be served after pub has failed with
// status why: pub has its latest record, and it does not survive the failure.
func (ps *publications) shouldRollBack(pub *publication, key pointers.Key, why env.Status) bool {
	o := ps.served.Find(key)
	return o != nil && o.Sequence() == pub.sequence && !survivesFailure(ps.served, o, why)
}

// survivesFailure reports whether object o stays served although its publication failed with status
// why. The object stays served in three cases:
//   - It was published successfully before, possibly before a restart.
//   - At least one root has acknowledged it, so others may follow. This does not apply if the
//     publication failed because of a limit.
//   - It is in a run.
func survivesFailure(served *pointers.Served, o *pointers.Object, why env.Status) bool {
	inRun, _ := served.InRun(o.Key())
	return inRun || o.FromLastRun || o.Placed || (o.AnyAck && why != env.Limit)
}

// supersede ends the publication old because a newer one replaces it. The calls that still wait for
// old fail.
func (ps *publications) supersede(e env.Env, old *publication) {
	why := env.Busy
	if ps.departure.isLeaving() {
		why = env.NotJoined
	}
	ps.remove(old)
	for _, w := range slices.Clone(old.waiters) {
		ps.end(e, w, why)
	}
}

// supersedeWithdrawal ends the single-object withdrawal of key, if one is running.
func (ps *publications) supersedeWithdrawal(e env.Env, key pointers.Key) {
	if old := ps.singles[key]; old != nil && old.withdrawn {
		ps.supersede(e, old)
	}
}

// hasLivePointer reports whether this node stores its own pointer to key, apart from any run.
func (ps *publications) hasLivePointer(key pointers.Key) bool {
	p := ps.store.Find(key, ps.self)
	return p != nil && p.State == pointers.Live
}

// isRunning reports whether a publication of o is running, alone or in a batch.
func (ps *publications) isRunning(o *pointers.Object) bool {
	return ps.singles[o.Key()] != nil || ps.batches[o.Sequence().Counter] != nil
}

// remove deletes pub from the running publications, so that its requests are no longer retried.
func (ps *publications) remove(pub *publication) {
	if pub.single == nil {
		delete(ps.batches, pub.sequence.Counter)
	} else if key := pub.key(pub.objects[0]); ps.singles[key] == pub {
		delete(ps.singles, key)
	}
}
