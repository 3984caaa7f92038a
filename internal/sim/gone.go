package sim

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// gone says how long searches still named servers that were gone.
type gone struct {
	answers      int           // answers that named such a server
	late         int           // those that named it first, longer than tolerated after it had gone
	first, named time.Duration // the longest time after it had gone: named first, and named at all
}

// tolerated is how long after its crash a server may still be named first.
const tolerated = 15 * time.Second

// note counts an answer.
func (g *gone) note(r *run, o *object, replicas []env.Replica) {
	over := false
	for i, x := range replicas {
		since, ended := r.over(o.guid, x.Server)
		if !ended {
			continue
		}
		over = true
		g.named = max(g.named, since)
		if i == 0 {
			g.first = max(g.first, since)
			if since > tolerated {
				g.late++
			}
		}
	}
	if over {
		g.answers++
	}
}

// over returns how long ago a server crashed, or withdrew an object with an acknowledgement. It
// returns false if the server still serves it.
func (r *run) over(guid, server idspace.ID) (time.Duration, bool) {
	if at, ok := r.ended[[2]idspace.ID{guid, server}]; ok {
		return r.world.Now().Sub(at), true
	}
	if h := r.world.Host(server); h != nil && h.Down() {
		return r.world.Now().Sub(h.Died()), true
	}
	return 0, false
}

func (g *gone) report() report.Gone {
	return report.Gone{Answers: g.answers, FirstLate: g.late, FirstMaxS: g.first.Seconds(), NamedMaxS: g.named.Seconds()}
}

// litter counts the pointers at living nodes. It is updated again and again, to see how long
// pointers stay where they are not needed.
type litter struct {
	report.Litter
	astray map[spot]mono.Time // since when each stray pointer was seen
}

// spot identifies a pointer at a node.
type spot struct{ at, guid, server idspace.ID }

// way identifies the path from a server to one root of an object.
type way struct {
	guid, server idspace.ID
	salt, roots  int
}

// look counts the pointers at living nodes: all of them; stale ones, whose server has been gone for
// longer than a pointer lives; and stray ones, through whose node no path from the server to a root
// leads any more.
func (l *litter) look(r *run) {
	before, paths := l.astray, make(map[way]map[idspace.ID]bool)
	l.Pointers, l.Stale, l.Stray, l.astray = 0, 0, 0, make(map[spot]mono.Time)
	for _, m := range r.people.active {
		for p := range m.host.Node().Pointers().All() {
			l.Pointers++
			if since, over := r.over(p.GUID(), p.Server.ID); over {
				if p.State == pointers.Live && since > lease.PointerLife(p.Server.SlowAfter > 0)+sweep {
					l.Stale++
				}
			} else if p.State == pointers.Live && r.strays(m, p, paths) {
				l.stray(r.world.Now(), spot{m.host.ID(), p.GUID(), p.Server.ID}, before)
			}
		}
	}
}

func (l *litter) stray(now mono.Time, at spot, before map[spot]mono.Time) {
	since, known := before[at]
	if !known {
		since = now
	}
	l.Stray++
	l.astray[at] = since
	l.StrayMaxS = max(l.StrayMaxS, now.Sub(since).Seconds())
}

// strays reports whether a pointer is at a node that is no longer on the path of its server.
func (r *run) strays(at *member, p *pointers.Pointer, paths map[way]map[idspace.ID]bool) bool {
	for _, l := range p.PlacementList() {
		b := l.CurrentBranch()
		if b.Out || b.Copy != wire.Copy_COPY_PATH || b.Deadline() <= r.world.Now() {
			continue
		}
		w := way{p.GUID(), p.Server.ID, l.Salt, l.Roots}
		on, known := paths[w]
		if !known {
			on = r.walk(w)
			paths[w] = on
		}
		if on != nil && !on[at.host.ID()] {
			return true
		}
	}
	return false
}

// walk returns the nodes on the path from a server to a root, as a publish would take it now. It
// returns nil if a node on it is down, because a publish would then go around that node.
func (r *run) walk(w way) map[idspace.ID]bool {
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
func (r *run) ends(o *object, by *member, at mono.Time) {
	r.ended[[2]idspace.ID{o.guid, by.host.ID()}] = at
}

// useful counts a search without a message, by whether it names a living server.
func (s *search) useful(o *env.Outcome) {
	if s.how == sent || s.how == raced || s.orphaned() {
		return
	}
	st, w := s.stats, &s.stats.windows[s.window]
	st.asks++
	if s.how == measured {
		st.asksMeasured++
	}
	w.asks++
	lives := func(x env.Replica) bool {
		_, over := s.run.over(s.object.guid, x.Server)
		return !over
	}
	if slices.ContainsFunc(o.Replicas, lives) {
		st.living++
		w.living++
		if s.how == measured {
			st.livingMeasured++
		}
	}
	if len(o.Replicas) > 0 && lives(o.Replicas[0]) {
		st.livingFirst++
	}
}
