package locate

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A walk is a search in which the asker itself asks one node after another. Others may lie: they
// can answer in the place of a root, or drop a question. So a search that has found nothing goes on
// as a walk, and only a walk may end with "absent".
//
// A walk has a leg for each root. A leg begins at the nodes nearest to the key that the asker
// knows, and goes on to those that they name. It ends when the nearest few have answered, and are
// as near to the key as the nearest of all nodes should be. Some small overlays have no more nodes.
type walk struct {
	legs   []leg
	calls  []env.Call
	silent map[idspace.ID]bool // who has not answered in time, whatever the key
}

// leg is the part of a walk that looks for the root of one salted key.
type leg struct {
	key   idspace.ID
	names []idspace.ID         // who may be nearest to the key, the nearest first
	stops map[idspace.ID]*stop // who was asked about this key, and this node
	first []idspace.ID         // whom a new member asks first: others are nearer, and may lie
	asked int

	over   bool
	nearly bool // it waits for one more answer
	empty  bool // the nodes nearest to the key have answered, and none has a pointer

	// namers have told a new member of other nodes, the first to answer first. detours are the nodes
	// that it has asked because it doubts its neighbors.
	namers, detours []idspace.ID
}

// stop is a node that was asked.
type stop struct {
	answered bool
	unsure   bool         // it may have missed a pointer
	names    bool         // it has named nodes near the key
	named    []idspace.ID // whom it has named to a new member, the nearest first
	has      bool         // in a survey: it has this node's pointer
}

const (
	// nearestOf is how many of the nodes nearest to a key have to answer: the root, its heirs, and
	// one more.
	nearestOf = 4
	// maxAsked is how many nodes one leg asks.
	maxAsked = 12
	// maxNames is how many nodes a leg remembers.
	maxNames = 32
	// sparse is how many times farther from the key than average the last of nearestOf nodes may
	// be. Of all nodes they are farther in one case of twenty, of a quarter of them nearly always.
	sparse = 7.75
)

// nearest is how many of the nodes nearest to a key have to answer. A new member may know nobody
// but liars, and so cannot tell how near its neighbors should be.
func (p purpose) nearest() int {
	if p == toSettle {
		return wire.MaxNearest
	}
	return nearestOf
}

// Directory knows nodes by their identifiers.
type Directory interface {
	// Nearest lists the known members that are nearest to a key, this node among them, at most so
	// many.
	Nearest(key idspace.ID, most int) []idspace.ID
	// Record returns the record of a node, nil if it is not known.
	Record(id idspace.ID) *wire.SignedRecord
	// Learn takes the records of nodes that another one has named, and returns who they are.
	Learn(e env.Env, named []*wire.SignedRecord) []idspace.ID
	// Doubts reports whether a node is probably not the root of a key.
	Doubts(e env.Env, root, key idspace.ID) bool
	// PutBack is told that a node does not answer.
	PutBack(id idspace.ID)
	// Spacing is the average distance between two nodes that are next to each other on the ring, in
	// units of 2^-64 of it.
	Spacing() float64
}

// walks begins a walk for a search that has found nothing, or lets one go on. It returns false if
// there is nobody left to ask.
func (l *Locator) walks(e env.Env, a *lookup) bool {
	if l.cfg.Trusting || a.Fresh || a.Deadline <= e.Now() {
		return false
	}
	if a.walk == nil {
		if l.iterating >= maxWalks {
			return false
		}
		l.beginWalk(e, a)
	}
	l.stepAll(e, a)
	return a.phase != finished && !l.hasWalked(a)
}

// maxWalks is how many searches go on as walks at once. If somebody looks for very many objects
// that are absent, the roots of the others are believed: connections are dear.
const maxWalks = 64

func (l *Locator) beginWalk(e env.Env, a *lookup) {
	l.iterating++
	a.walk = &walk{silent: make(map[idspace.ID]bool)}
	for salt := range a.roots {
		if a.purpose == toSurvey && !slices.Contains(a.survey.Salts, salt) {
			a.walk.legs = append(a.walk.legs, leg{over: true})
			continue
		}
		key := l.saltedKey(a, salt)
		own := &stop{answered: true, names: true, unsure: l.mayMissPointers(e, key[:]), has: a.purpose == toSurvey}
		a.walk.legs = append(a.walk.legs, leg{
			key: key, names: l.Directory.Nearest(key, maxNames/2), stops: map[idspace.ID]*stop{l.cfg.Self: own},
		})
	}
}

// onDenial is called when a root has no pointer. If it is likely the right one, there is probably
// no such object. Then the walk begins at once, and other roots answer meanwhile.
func (l *Locator) onDenial(e env.Env, a *lookup, salt int) {
	if l.cfg.Trusting || a.phase != racing || len(a.found) > 0 {
		return
	}
	a.likelyAbsent = a.likelyAbsent || !l.Directory.Doubts(e, a.roots[salt].by, l.saltedKey(a, salt))
	switch {
	case a.walk != nil:
		l.goOn(e, a) // it may have waited for this
	case a.likelyAbsent && !a.Explain: // an explanation waits for all roots
		l.walks(e, a)
	}
}

// width is how many nodes a search asks at once for each key. If there is probably no such object,
// all of the nearest have to be asked.
func (a *lookup) width() int {
	if a.likelyAbsent {
		return nearestOf
	}
	return 1
}

// supported counts the roots that hold no pointer and are likely the right ones, if a walk has
// found nobody near their keys who says otherwise, though many may have been silent.
func (l *Locator) supported(e env.Env, a *lookup) (n int) {
	if a.walk == nil {
		return 0
	}
	for salt, at := range a.roots {
		g := &a.walk.legs[salt]
		if at.empty && g.others() > 0 && !l.Directory.Doubts(e, at.by, g.key) {
			n++
		}
	}
	return n
}

// others counts the other nodes that have answered on a leg.
func (g *leg) others() (n int) {
	for _, s := range g.stops { // a sum: order does not matter
		if s.answered {
			n++
		}
	}
	return n - 1 // without this node
}

// isUnsure reports whether the nearest node that has answered may have missed a pointer.
func (g *leg) isUnsure() bool {
	for _, id := range g.names {
		if s := g.stops[id]; s != nil && s.answered {
			return s.unsure
		}
	}
	return true
}

// hasWalked reports whether a search has asked enough nodes: all legs have ended. It does not wait
// for the very last node if there are enough votes without it. That node is often far away, and has
// to be dialed. The root of its leg must have denied the object, too.
func (l *Locator) hasWalked(a *lookup) bool {
	left := 0
	for salt, g := range a.walk.legs {
		if g.over {
			continue
		}
		left++
		if left > 1 || !g.nearly || a.purpose != toFind || !a.roots[salt].empty {
			return false
		}
	}
	return left == 0 || len(a.dead) == 0 && a.votes() >= l.cfg.absentQuorum()
}

// counts reports whether the votes of a walk count, and not those of the roots. Nodes of the first
// release name nobody. Where most are such, a walk gets nowhere.
func (w *walk) counts() bool {
	named, not := 0, 0
	for _, g := range w.legs {
		for _, s := range g.stops { // a sum: order does not matter
			switch {
			case s.answered && s.names:
				named++
			case s.answered:
				not++
			}
		}
	}
	return named > not
}

// walkVotes counts the legs that have ended without a pointer near the root. If this node is the
// root and has doubts about itself, as when it has lost all others, nobody knows.
func (a *lookup) walkVotes() (n int) {
	for salt, g := range a.walk.legs {
		if at := a.roots[salt]; g.empty && !(at.isSelf && at.unsure) {
			n++
		}
	}
	return n
}

// stepAll has each leg ask on, as long as the search has found nothing.
func (l *Locator) stepAll(e env.Env, a *lookup) {
	for salt := range a.walk.legs {
		if a.phase == racing && !a.walk.legs[salt].over {
			l.step(e, a, salt)
		}
	}
}

// step asks the next nodes of a leg, unless as many of the nearest as may be have not answered yet.
func (l *Locator) step(e env.Env, a *lookup, salt int) {
	g := &a.walk.legs[salt]
	g.nearly = false
	heard, have, silent, waiting := 0, 0, 0, 0
	for _, id := range g.names {
		s := g.stops[id]
		switch {
		case s != nil && s.answered:
		case a.walk.silent[id]:
			silent++
			continue
		case s == nil && g.asked < maxAsked:
			l.askStop(e, a, salt, id)
			if a.phase == racing && !g.over { // not answered at once
				l.step(e, a, salt)
			}
			return
		case s == nil:
			continue
		default:
			if waiting++; waiting == a.width() {
				return
			}
		}
		if s.answered {
			heard++
		}
		if s.has {
			have++
		}
		near := heard + waiting
		if have == enoughHave || near >= a.purpose.nearest() && !l.isSparse(g.key, id, near) {
			g.nearly = waiting == 1
			if waiting == 0 || have == enoughHave {
				g.end(a.walk, have == enoughHave || heard > silent)
			}
			return
		}
	}
	if waiting == 0 {
		g.end(a.walk, l.areMost(heard)) // nobody is left to ask
	}
}

// end ends a leg. It is empty if the nearest nodes were found, and the nearest of them is sure. A
// new member waits for those that it has asked first until the search ends: late answers count.
func (g *leg) end(w *walk, found bool) {
	if g.waitsForDetours(w) > 0 || slices.ContainsFunc(g.first, func(id idspace.ID) bool { return !g.stops[id].answered }) {
		return
	}
	g.over, g.empty = true, found && !g.isUnsure()
}

// isSparse reports whether a node is too far from a key to be one of the nearest so many.
func (l *Locator) isSparse(key, id idspace.ID, rank int) bool {
	far := float64(l.cfg.Space.Delta(&id, &key))
	return far > sparse*l.Directory.Spacing()*float64(rank)/nearestOf
}

// areMost reports whether so many nodes are most of those that there are. If not, this node is cut
// off, or those that it has asked name only a few.
func (l *Locator) areMost(heard int) bool {
	return float64(heard)*l.Directory.Spacing() > math.Pow(2, 63)
}

// askStop asks a node for its pointers to the object, and for the nodes nearest to the key.
func (l *Locator) askStop(e env.Env, a *lookup, salt int, id idspace.ID) {
	a.walk.legs[salt].asked++
	l.askFor(e, query{lookup: a, salt: salt, stop: id}, a.walk.legs[salt].key)
}

// askFor asks a node of a walk for the nodes nearest to any key.
func (l *Locator) askFor(e env.Env, q query, key idspace.ID) {
	w, call := q.lookup.walk, env.Call(e.Rand().Uint64())
	w.legs[q.salt].stops[q.stop] = new(stop)
	w.calls = append(w.calls, call)
	l.queries[call] = q
	l.setTimer(e, timerStep, call, e.Now().Add(l.cfg.Probe))
	m := l.newQuery(e, q.lookup, call, &wire.Locate{Salt: uint32(q.salt), Here: true, Nearest: uint32(q.lookup.purpose.nearest())})
	m.Key = key[:]
	l.Router.RouteVia(e, m, q.stop)
}

// onStop takes a node's answer: its pointers, and whom it names.
func (l *Locator) onStop(e env.Env, q query, r *wire.Routed, m *wire.LocateReply) {
	a, call := q.lookup, env.Call(r.Call)
	if way := via(r); len(way) != 1 || way[0] != q.stop {
		return // another node has answered in its place
	}
	g := &a.walk.legs[q.salt]
	s := g.stops[q.stop]
	delete(l.queries, call)
	l.stopTimer(e, timerStep, call)
	delete(a.walk.silent, q.stop)
	s.answered, s.unsure, s.names = true, m.Unsure, len(m.Nearest) > 0
	if a.purpose == toFind {
		empty, _ := l.addReplicas(e, q, m, via(r))
		s.unsure = s.unsure || !empty // it has named servers that do not count, or there are more
		a.otherTraces = append(a.otherTraces, env.Way{Hops: r.Notes, Answered: e.Now()})
		if a.hasLiveServer() {
			l.streamReplicas(e, a)
			l.onServerFound(e, a)
		}
	} else {
		s.has = l.hasOwn(a, m)
	}
	if a.phase == finished {
		return
	}
	if a.purpose == toSettle {
		s.named = l.Directory.Learn(e, m.Nearest)
		if len(s.named) > 0 && !slices.Contains(g.namers, q.stop) {
			g.namers = append(g.namers, q.stop)
		}
		l.addNames(g, s.named)
	} else {
		l.addNames(g, l.members(m.Nearest))
	}
	l.goOn(e, a)
}

// members returns who the records of members are about. They are not remembered: whoever lies can
// make up any number of nodes.
func (l *Locator) members(named []*wire.SignedRecord) (ids []idspace.ID) {
	for _, r := range named {
		if node, err := r.Node(); err == nil && !node.Client && node.Network == l.cfg.Network {
			ids = append(ids, l.cfg.Space.Truncate(node.ID()))
		}
	}
	return ids
}

// addNames adds nodes to those that a leg may ask.
func (l *Locator) addNames(g *leg, ids []idspace.ID) {
	for _, id := range ids {
		at, known := slices.BinarySearchFunc(g.names, id, func(a, b idspace.ID) int { return l.byDelta(a, b, g.key) })
		if !known {
			g.names = slices.Insert(g.names, at, id)
		}
	}
	g.names = g.names[:min(len(g.names), maxNames)]
}

// goOn has each leg ask on. When none can, the search ends if that is enough to know. Otherwise it
// waits for the roots that have not answered.
func (l *Locator) goOn(e env.Env, a *lookup) {
	if a.purpose == toSettle {
		l.askFurther(e, a)
	}
	l.stepAll(e, a)
	switch {
	case a.phase != racing || !l.hasWalked(a):
	case a.purpose != toFind || a.votes() >= l.cfg.absentQuorum():
		l.conclude(e, a)
	default:
		l.evaluate(e, a)
	}
}

// onSilentStop goes on without a node that has not answered in time. It may answer later.
func (l *Locator) onSilentStop(e env.Env, call env.Call) {
	q, ok := l.queries[call]
	if !ok {
		return
	}
	q.lookup.walk.silent[q.stop] = true
	l.Directory.PutBack(q.stop)
	l.goOn(e, q.lookup)
}

func (l *Locator) endWalk(e env.Env, w *walk) {
	l.iterating--
	for _, call := range w.calls {
		delete(l.queries, call)
		l.stopTimer(e, timerStep, call)
	}
}

func (l *Locator) byDelta(a, b, key idspace.ID) int {
	switch {
	case a == b:
		return 0
	case l.cfg.Space.Closer(a, b, key):
		return -1
	}
	return 1
}
