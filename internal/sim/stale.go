package sim

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// staleLimit is how long after its crash a server may still be listed first.
const staleLimit = 15 * time.Second

// noteStale records the servers in the result of s that have crashed or withdrawn the object.
func (s *search) noteStale(replicas []env.Replica) {
	g, over := &s.stats.leftover, false
	for i, x := range replicas {
		since, ended := s.run.goneFor(s.object.guid, x.Server)
		if !ended {
			continue
		}
		over = true
		g.NamedMaxS = max(g.NamedMaxS, since.Seconds())
		if i == 0 {
			g.FirstMaxS = max(g.FirstMaxS, since.Seconds())
			if since > staleLimit {
				g.FirstLate++
			}
		}
	}
	if over {
		g.Answers++
	}
}

// goneFor returns how long ago a server crashed or completed its withdrawal of an object. It
// returns false if neither has happened.
func (r *run) goneFor(guid, server idspace.ID) (time.Duration, bool) {
	if at, ok := r.ended[[2]idspace.ID{guid, server}]; ok {
		return r.world.Now().Sub(at), true
	}
	if h := r.world.Host(server); h != nil && h.Down() {
		return r.world.Now().Sub(h.Died()), true
	}
	return 0, false
}

// pointerCensus counts the pointers at live nodes. It is updated periodically, to measure how long
// unneeded pointers remain.
type pointerCensus struct {
	report.Litter
	astray map[spot]mono.Time // when each stray pointer was first seen
}

// spot identifies a pointer at a node.
type spot struct{ at, guid, server idspace.ID }

// pathKey identifies the path from a server to one root of an object.
type pathKey struct {
	guid, server idspace.ID
	salt, roots  int
}

// update recounts the pointers at live nodes. A pointer is stale if its server has been gone for
// longer than the pointer TTL. It is stray if its holder is no longer on the path from the server
// to the root.
func (l *pointerCensus) update(r *run) {
	before, paths := l.astray, make(map[pathKey]map[idspace.ID]bool)
	l.Pointers, l.Stale, l.Stray, l.astray = 0, 0, 0, make(map[spot]mono.Time)
	for _, m := range r.people.active {
		l.Pointers += m.host.Node().Pointers().Len()
		for p := range r.pointersAt(m) {
			if since, over := r.goneFor(p.GUID(), p.Server.ID); over {
				if p.State == pointers.Live && since > lease.PointerTTL(p.Server.SlowAfter > 0)+sweepDelay {
					l.Stale++
				}
			} else if p.State == pointers.Live && r.strays(m, p, paths) {
				l.stray(r.world.Now(), spot{m.host.ID(), p.GUID(), p.Server.ID}, before)
			}
		}
	}
}

func (l *pointerCensus) stray(now mono.Time, at spot, before map[spot]mono.Time) {
	since, known := before[at]
	if !known {
		since = now
	}
	l.Stray++
	l.astray[at] = since
	l.StrayMaxS = max(l.StrayMaxS, now.Sub(since).Seconds())
}

// strays reports whether a pointer is at a node that is no longer on the path of its server.
func (r *run) strays(at *member, p *pointers.Pointer, paths map[pathKey]map[idspace.ID]bool) bool {
	for _, l := range p.PlacementList() {
		b := l.CurrentBranch()
		if b.Out || !b.Copy.OnPath() || b.Deadline() <= r.world.Now() {
			continue
		}
		w := pathKey{p.GUID(), p.Server.ID, l.Salt, l.Roots}
		on, known := paths[w]
		if !known {
			on = r.publishPath(w)
			paths[w] = on
		}
		if on != nil && !on[at.host.ID()] {
			return true
		}
	}
	return false
}

// publishPath returns the nodes on the current path from a server to a root. It returns nil if one
// of them is down, because a publish would then be rerouted.
func (r *run) publishPath(w pathKey) map[idspace.ID]bool {
	on := map[idspace.ID]bool{w.server: true}
	key := idspace.Hex.Salted(w.guid, w.salt, w.roots)
	for h := r.world.Host(w.server); len(on) <= wire.MaxHops; {
		if h == nil || h.Down() {
			return nil
		}
		hop := h.Node().NextHop(key)
		if hop.Rule == wire.Rule_RULE_ROOT {
			break
		}
		on[hop.To] = true
		h = r.world.Host(hop.To)
	}
	return on
}

// ends notes that a withdrawal was acknowledged.
func (r *run) ends(o *object, by *member) {
	pair := [2]idspace.ID{o.guid, by.host.ID()}
	r.ended[pair] = r.world.Now()
	if o.inRun {
		r.removed = append(r.removed, pair)
	}
}

// useful counts a completed locate and whether its result includes a live server. Searches that
// carry a message are ignored.
func (s *search) useful(o *env.Outcome) {
	if s.mode == sent || s.mode == raced || s.orphaned() {
		return
	}
	st, w := s.stats, s.window
	st.Asks++
	if s.mode == measured {
		st.asksMeasured++
	}
	w.Asks++
	lives := func(x env.Replica) bool {
		_, over := s.run.goneFor(s.object.guid, x.Server)
		return !over
	}
	if slices.ContainsFunc(o.Replicas, lives) {
		st.Living++
		w.Living++
		if s.mode == measured {
			st.livingMeasured++
		}
	}
	if len(o.Replicas) > 0 && lives(o.Replicas[0]) {
		st.livingFirst++
	}
}
