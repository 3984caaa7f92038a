package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// pulls fetches the objects of the ranges that neighbors offer, and releases those that are no
// longer needed (run_trim.go).
//
// Invariant: a source has at most one pull, and none begins while its supplier's window is full.
type pulls struct {
	space    idspace.Space
	runTable *pointers.RunTable
	links    *links.Table
	states   *runStates
	receipts *receipts
	offers   *offers
	responds func(peer idspace.ID) bool
	planOf   func(e env.Env, st *runState, salt int) *rangePlan

	suppliers []*supplier
	lastLimit wire.Limit // the last one that a slice has reached
}

// A supplier is a neighbor from which this node pulls slices.
type supplier struct {
	peer        idspace.ID
	pulls       []*pull
	waiting     []*inbound // for space in the window, in order
	deliveredAt mono.Time  // when its last valid slice arrived

	// A neighbor sends one answer at a time.
	receiving *pull
	received  []byte
}

// A pull is a request to a supplier that has no verified answer yet.
type pull struct {
	request
	from    *supplier
	in      *inbound
	objects int  // expected
	relay   bool // the answer is passed on, and not stored
	began   mono.Time
	retryAt mono.Time
	tries   int // since the last progress

	verifying bool // the answer has arrived
}

const (
	// pullWindow is the number of objects that may be requested from one neighbor at a time.
	pullWindow = 2 * wire.MaxItems
	// pullOverhead is the number of objects that each pull counts for, for its proof.
	pullOverhead = 64
	// maxPullTries is how often a pull is sent without any progress.
	maxPullTries = 5
	// pullHedgeDelay is how long a pull keeps other sources from being asked for the same objects.
	pullHedgeDelay = 10 * time.Second
	// maxWholeWait is how long they wait for a source that has the whole run, but is busy.
	maxWholeWait = 2 * time.Minute
)

func (ps *pulls) findSupplier(peer idspace.ID) *supplier {
	for _, s := range ps.suppliers {
		if s.peer == peer {
			return s
		}
	}
	return nil
}

func (s *supplier) hasSpace() bool {
	objects := 0
	for _, p := range s.pulls {
		objects += p.objects + pullOverhead
	}
	return objects < pullWindow
}

// wakeWaitingRuns wakes a run for each supplier whose window has space, and forgets idle suppliers.
func (ps *pulls) wakeWaitingRuns(e env.Env) {
	ps.suppliers = slices.DeleteFunc(ps.suppliers, func(s *supplier) bool {
		for len(s.waiting) > 0 && s.hasSpace() {
			in := s.waiting[0]
			in.waiting, s.waiting[0] = false, nil
			s.waiting = s.waiting[1:]
			if st := ps.states.byRun[in.Run]; st != nil {
				ps.states.wake(st)
				break
			}
		}
		return len(s.pulls)+len(s.waiting) == 0 && s.deliveredAt.Add(awaitTimeout) < e.Now()
	})
}

func (in *inbound) endPull() {
	p := in.pull
	if p == nil {
		return
	}
	in.pull = nil
	p.from.pulls = slices.DeleteFunc(p.from.pulls, func(o *pull) bool { return o == p })
	if p.from.receiving == p {
		p.from.receiving, p.from.received = nil, nil
	}
}

// failPull ends a pull, and delays the next one, so that other sources get their turn.
func (in *inbound) failPull(now mono.Time) {
	in.endPull()
	in.retryAt = now.Add(confirmTimeout << min(in.failures, maxPollDoublings))
	in.failures++
}

// pullLacking requests the objects of a run that this node should hold, but does not.
func (ps *pulls) pullLacking(e env.Env, st *runState) {
	lacks := slices.ContainsFunc(st.inbound, func(in *inbound) bool { return in.Lacking() != keyrange.None })
	if !lacks || !st.Server.Alive() {
		for _, in := range st.inbound {
			in.endPull()
			in.refused, in.hedgeAt, in.waitUntil = false, 0, 0
		}
		return
	}
	st.wakeBy(e.Now().Add(lease.Period)) // Capacity may be free by then.
	var ready []*inbound
	for _, in := range st.inbound {
		if s := ps.findSupplier(in.Branch.Peer); s != nil && s.deliveredAt != 0 {
			in.AwaitUntil = max(in.AwaitUntil, s.deliveredAt.Add(awaitTimeout))
		}
		if st.pullsWholeFrom(in.Branch.Peer) { // A second pull would only queue behind that one.
			continue
		}
		if in.pull == nil && in.Available() != keyrange.None && !in.Header.Withdraws() && st.due(e, in.retryAt) {
			ready = append(ready, in)
		}
	}
	slices.SortStableFunc(ready, func(a, b *inbound) int { return cmp.Compare(a.failures, b.failures) })
	waits := ps.pullWhole(e, st, ready)
	// Each source has its own deadlines, so that another cannot delay it forever.
	defers := func(until *mono.Time, delay time.Duration) bool {
		*until = cmp.Or(*until, e.Now().Add(delay))
		return !st.due(e, *until)
	}
	for _, in := range ready {
		switch {
		case in.pull != nil || in.pullable() == keyrange.None:
		case waits && defers(&in.waitUntil, maxWholeWait):
		case ps.isPulling(e, st, func(p *pull) bool { return p.whole || p.in.Salt == in.Salt }) && defers(&in.hedgeAt, pullHedgeDelay):
		default:
			ps.pullRange(e, st, in)
		}
	}
	for _, in := range st.inbound {
		ps.send(e, st, in)
	}
}

func (st *runState) pullsWholeFrom(peer idspace.ID) bool {
	return slices.ContainsFunc(st.inbound, func(in *inbound) bool { return in.pull != nil && in.pull.whole && in.Branch.Peer == peer })
}

// isPulling reports whether a matching pull of a run is likely to be answered soon.
func (ps *pulls) isPulling(e env.Env, st *runState, match func(*pull) bool) bool {
	return slices.ContainsFunc(st.inbound, func(in *inbound) bool {
		p := in.pull
		return p != nil && match(p) && (p.tries <= 1 || ps.responds(p.from.peer)) && !st.due(e, p.began.Add(pullHedgeDelay))
	})
}

// pullWhole pulls a whole run if that takes hardly more memory than its slices. So a node holds an
// object at most once, under however many salts it is offered. waits reports that all suppliers of
// the whole run are busy.
func (ps *pulls) pullWhole(e env.Env, st *runState, ready []*inbound) (waits bool) {
	count := int(st.Record.Count)
	if 8*st.neededObjects(keyrange.All) < 7*count || st.Server.CrowdedUntil > e.Now() {
		return false
	}
	due := slices.ContainsFunc(ready, func(in *inbound) bool { return in.pullable() != keyrange.None })
	if !due || ps.isPulling(e, st, func(p *pull) bool { return p.whole }) {
		return false
	}
	for _, in := range ready {
		if !in.Whole || in.Pending || in.failures > 0 {
			continue
		}
		if _, ok := ps.runTable.HasSpaceFor(st.Run, in.Branch.Peer, count); !ok {
			continue
		}
		if ps.begin(e, &pull{request: request{in.Keys, true}, in: in, objects: count}) {
			return false
		}
		waits = waits || ps.findSupplier(in.Branch.Peer).isPrompt(e.Now())
	}
	return waits
}

// isPrompt reports whether a supplier with a full window is working through it.
func (s *supplier) isPrompt(now mono.Time) bool { return now.Sub(s.pulls[0].began) < pullHedgeDelay }

// pullRange pulls what this node lacks of a source. If it has no capacity for that, it pulls the
// objects of which it is the root, or else those that other nodes are waiting for.
func (ps *pulls) pullRange(e env.Env, st *runState, in *inbound) {
	p := &pull{keys: in.pullable(), in: in}
	fits := func() (ok bool) {
		var limit wire.Limit
		limit, ok = ps.runTable.HasSpaceFor(st.Run, in.Branch.Peer, st.NumHeld()+in.estimate(p.keys)+st.margin)
		if !ok {
			in.limit, ps.lastLimit = limit, limit
		}
		return ok
	}
	root := keyrange.None
	if in.Branch.Copy.OnPath() {
		root = p.keys.Intersect(ps.planOf(e, st, in.Salt).root)
	}
	in.limit = cmp.Or(in.limit, ps.lastLimit)
	refused := (st.Server.CrowdedUntil > e.Now() && root != p.keys) || !fits()
	if refused && !in.refused {
		ps.runTable.CountRefusal(in.limit, in.estimate(p.keys))
		e.Emit(&env.Dropped{Why: "publish: limit", Peer: st.Server.ID})
	}
	st.Stale = st.Stale || refused != in.refused
	in.refused = refused
	if refused {
		in.AwaitUntil = e.Now().Add(awaitTimeout)
		if !in.Branch.Copy.OnPath() {
			return
		}
		p.keys = root
		if p.keys == keyrange.None || !ps.shedUntil(e, st.Server, fits) {
			p.keys, p.relay = ps.offers.wantedOf(st, in), true
		}
	}
	if len(p.keys) > wire.MaxRange {
		p.keys = in.Keys
	}
	if p.keys != keyrange.None {
		p.objects = in.estimate(p.keys)
		ps.begin(e, p)
	}
}

// begin adds p to its supplier's window. If that is full, it has the run woken later instead.
func (ps *pulls) begin(e env.Env, p *pull) bool {
	s := ps.findSupplier(p.in.Branch.Peer)
	if s == nil {
		s = &supplier{peer: p.in.Branch.Peer}
		ps.suppliers = append(ps.suppliers, s)
	}
	if !s.hasSpace() {
		if !p.in.waiting {
			p.in.waiting, s.waiting = true, append(s.waiting, p.in)
		}
		return false
	}
	p.from, p.began, p.in.pull = s, e.Now(), p
	s.pulls = append(s.pulls, p)
	return true
}

// send sends the pull of a source if it is new, or has made no progress.
func (ps *pulls) send(e env.Env, st *runState, in *inbound) {
	p := in.pull
	switch {
	case p == nil || p.verifying || !st.due(e, p.retryAt):
	case p.tries == maxPullTries:
		in.failPull(e.Now())
		st.wakeBy(in.retryAt)
	default:
		m := ps.receipts.to(p.from.peer)
		m.Pulls = append(m.Pulls, &wire.Pull{Id: in.ID, Keys: []byte(p.keys), Whole: p.whole})
		p.retryAt = e.Now().Add(ps.links.Stretched(confirmTimeout) << p.tries)
		p.tries++
		st.wakeBy(p.retryAt)
	}
}

// onSlice appends m to the answer that is being received. At the end of the answer, it returns the
// task that verifies and accepts it.
func (ps *pulls) onSlice(e env.Env, from idspace.ID, m *wire.Slice) chunkedTask {
	s := ps.findSupplier(from)
	if s == nil {
		return nil
	}
	i := slices.IndexFunc(s.pulls, func(p *pull) bool { return p.in.ID == m.Id && !p.verifying })
	if i < 0 {
		return nil
	}
	p := s.pulls[i]
	if m.Offset == 0 {
		s.receiving, s.received = p, slices.Grow(s.received[:0], int(m.Size))
	}
	if s.receiving != p || int(m.Offset) != len(s.received) {
		return nil
	}
	s.received = append(s.received, m.Data...)
	for _, passed := range s.pulls[:i] { // These may be lost or queued, so they are repeated, but do not fail.
		passed.tries = min(passed.tries, maxPullTries-1)
	}
	for _, queued := range s.pulls[i:] { // Later pulls wait behind this one, however slow the link is.
		queued.tries = 1
		queued.retryAt = e.Now().Add(ps.links.Stretched(confirmTimeout))
	}
	if len(s.received) != int(m.Size) {
		return nil
	}
	data := s.received
	s.receiving, s.received = nil, nil
	p.verifying = true
	if m.Whole && p.whole {
		return ps.verifyWhole(p, data)
	}
	return ps.verifyRange(p, data)
}

// ended reports whether a pull is no longer wanted. That can change between chunks.
func (p *pull) ended() bool { return p.in.pull != p }

func (ps *pulls) verifyWhole(p *pull, guids []byte) chunkedTask {
	st := ps.states.ensure(p.in.Run)
	opener := batch.NewOpener(ps.space, st.Record, st.saltToSplit(), guids)
	return func(e env.Env) (more bool) {
		if p.ended() {
			return false
		}
		if opener.Step(hashedPerChunk) {
			return true
		}
		list, err := opener.Finish()
		ps.acceptAnswer(e, p, pointers.Slice{List: list, Keys: keyrange.All}, err)
		return false
	}
}

func (ps *pulls) verifyRange(p *pull, packed []byte) chunkedTask {
	return func(e env.Env) (more bool) {
		if p.ended() {
			return false
		}
		in := p.in
		in.Whole = in.Whole && !p.whole
		keys := p.keys.Intersect(in.Keys)
		list, err := batch.OpenRange(ps.space, in.Run.Record, in.Salt, packed, keys)
		ps.acceptAnswer(e, p, pointers.Slice{List: list, Keys: keys}, err)
		return false
	}
}

// acceptAnswer ends a pull, and stores its answer or passes it on. err is from the verification.
func (ps *pulls) acceptAnswer(e env.Env, p *pull, slice pointers.Slice, err error) {
	in, st := p.in, ps.states.ensure(p.in.Run)
	in.endPull()
	ps.states.wake(st)
	if err != nil {
		e.Emit(&env.Dropped{Why: "slice: bad proof", Peer: p.from.peer})
		in.failPull(e.Now())
		return
	}
	p.from.deliveredAt = e.Now()
	if p.relay {
		ps.offers.relay(e, st, in, slice)
		return
	}
	if _, ok := ps.runTable.AddSlice(st.Run, slice, p.from.peer); ok {
		in.failures, st.margin, st.shedFor = 0, 0, keyrange.None
		st.trimAt = cmp.Or(st.trimAt, e.Now().Add(trimDelay))
		return
	}
	if st.margin > 0 {
		in.failPull(e.Now())
	}
	st.margin = min(st.margin+max(slice.List.Len()-p.objects, 0)+pullOverhead, wire.MaxItems)
}

// saltToSplit returns the salt under which a whole run is best stored: the one under which most
// neighbors need only a part of it.
func (st *runState) saltToSplit() (best int) {
	most := 0
	for salt, s := range st.salts {
		parts := 0
		for _, o := range s.offers {
			if o.Count < int(st.Record.Count) {
				parts++
			}
		}
		if parts > most || (most == 0 && s.stuck != keyrange.None) {
			best, most = salt, parts
		}
	}
	return best
}
