package sim

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// With --reconcile, every pointer of a living server is followed from the time at which nodes are
// first killed, leave or join. A pointer is *whole* if two things hold. The path from its server,
// by the tables of the nodes on it, leads to the true root of its key. And every node on the path
// holds the pointer, on a branch from the node before.

// glanceEvery is how often all pointers are looked at. So the times in the report are too long, by
// this much at most.
const glanceEvery = 100 * time.Millisecond

// follower follows pointers and counts what is sent for them. A nil follower does nothing.
type follower struct {
	run      *run
	pointers []*followed
	last     mono.Time // the previous glance
	moves    *moves    // nil until shortly before the first event

	broken                      int
	tables, whole, total, heirs samples
}

// followed is the pointer of a server to an object under one salt.
type followed struct {
	way
	key    idspace.ID
	member *member
	truth
	path  spell
	heirs spell
}

// truth says where a path should end, by perfect knowledge.
type truth struct {
	asOf   mono.Time
	ends   [2]idspace.ID // the root among all active members, and among those that are not leaving
	heirTo []idspace.ID  // the next two roots if the root leaves, in order
}

// spell is a time in which a pointer is not where it should be.
type spell struct {
	steady bool      // the pointer was seen where it should be
	began  mono.Time // 0: the pointer is where it should be
	clear  mono.Time // since when its path has led to the root again
}

// firstMoment returns when nodes are first killed, leave or join, counted from the start of the
// measured part.
func (c *Config) firstMoment() (at time.Duration, ok bool) {
	for _, m := range slices.Concat(c.Kill, c.Leave, c.Join) {
		if !ok || m.At < at {
			at, ok = m.At, true
		}
	}
	return at, ok
}

// follow starts to follow all pointers at that time. It must be called before the events of that
// time are planned.
func (r *run) follow() {
	at, ok := r.cfg.firstMoment()
	if !r.cfg.Reconcile || !ok {
		return
	}
	f, from := &follower{run: r}, r.cfg.Warmup+at
	r.follower = f
	r.world.After(max(0, from-glanceEvery), func() {
		f.moves = newMoves(r.world)
		f.gather()
		f.glance()
		r.world.After(min(from, glanceEvery), func() {
			f.last = r.world.Now()
			f.again()
		})
	})
}

// gather lists the pointers to follow.
func (f *follower) gather() {
	for _, o := range f.run.objects {
		for _, s := range o.servers {
			for salt := range f.run.cfg.Roots {
				w := way{o.guid, s.member.host.ID(), salt, f.run.cfg.Roots}
				f.pointers = append(f.pointers, &followed{way: w, key: idspace.Hex.Salted(w.guid, w.salt, w.roots), member: s.member})
			}
		}
	}
}

func (f *follower) again() {
	if f.run.loading {
		f.glance()
		f.run.world.After(glanceEvery, f.again)
	}
}

// glance looks at all pointers.
func (f *follower) glance() {
	f.pointers = slices.DeleteFunc(f.pointers, func(p *followed) bool { return p.member.host.Down() || p.member.leaving })
	for _, p := range f.pointers {
		p.learn(&f.run.people, p.key)
		leads, held, root := f.trace(p)
		f.judge(p, leads, held)
		f.judgeHeirs(p, held && f.inherited(p, root))
	}
	f.last = f.run.world.Now()
}

// learn updates the truth if nodes have come or gone.
func (t *truth) learn(p *population, key idspace.ID) {
	if t.asOf > p.changed {
		return
	}
	t.asOf, t.ends, t.heirTo = p.world.Now(), [2]idspace.ID{p.root(key), p.rootToStay(key)}, nil
	staying := p.stayingRing()
	for left := t.ends[1]; len(t.heirTo) < 2 && len(staying) > 1; {
		at, _ := slices.BinarySearchFunc(staying, left, idspace.Compare)
		staying = slices.Delete(slices.Clone(staying), at, at+1)
		left = rootOf(idspace.Hex, staying, key)
		t.heirTo = append(t.heirTo, left)
	}
}

// judge records whether the path of a pointer leads to the root, and whether all nodes on it hold
// the pointer.
func (f *follower) judge(p *followed, leads, held bool) {
	s, now := &p.path, f.run.world.Now()
	switch {
	case held && s.began != 0:
		f.tables.add(s.clear.Sub(s.began).Seconds())
		f.whole.add(now.Sub(s.clear).Seconds())
		f.total.add(now.Sub(s.began).Seconds())
		*s = spell{steady: true}
	case held:
		s.steady = true
	case s.steady && s.began == 0:
		f.broken++
		s.began, s.clear = f.last, f.last
	}
	if !leads && s.began != 0 {
		s.clear = now
	}
}

// judgeHeirs records whether the heirs of the root hold their copies.
func (f *follower) judgeHeirs(p *followed, held bool) {
	s := &p.heirs
	switch {
	case held && s.began != 0:
		f.heirs.add(f.run.world.Now().Sub(s.began).Seconds())
		*s = spell{steady: true}
	case held:
		s.steady = true
	case s.steady && s.began == 0:
		s.began = f.last
	}
}

// trace follows the path of a pointer. It reports whether the path leads to the true root, and
// whether all nodes on it hold the pointer.
func (f *follower) trace(p *followed) (leads, held bool, root *world.Host) {
	w, h := f.run.world, p.member.host
	from := p.server
	held = true
	for range wire.MaxHops {
		held = held && f.holds(h, p, from, wire.Copy_COPY_PATH)
		hop := h.Node().Tables().Course(p.key)
		if hop.To == h.ID() {
			led := slices.Contains(p.ends[:], h.ID())
			return led, led && held, h
		}
		from = h.ID()
		if h = w.Host(hop.To); h == nil || h.Down() {
			return false, false, nil
		}
	}
	return false, false, nil
}

// holds reports whether a node holds a pointer on a live branch from the node from.
func (f *follower) holds(at *world.Host, p *followed, from idspace.ID, copy wire.Copy) bool {
	held := p.at(at)
	if held == nil || held.State != pointers.Live {
		return false
	}
	b := berth{p.way, from, at.ID(), copy}
	on := b.on(held)
	return on != nil && on.Deadline() > f.run.world.Now()
}

// inherited reports whether the heirs of the root hold the pointer on a branch from it.
func (f *follower) inherited(p *followed, root *world.Host) bool {
	return !slices.ContainsFunc(p.heirTo, func(id idspace.ID) bool {
		return id != root.ID() && !f.holds(f.run.world.Host(id), p, root.ID(), wire.Copy_COPY_HEIR)
	})
}

// stayingRing lists the identifiers of the active members that are not leaving, in order.
func (p *population) stayingRing() []idspace.ID {
	if p.departing == 0 {
		return p.ring
	}
	return slices.DeleteFunc(slices.Clone(p.ring), func(id idspace.ID) bool { return of(p.world.Host(id)).leaving })
}

func (f *follower) report() *report.Reconciliation {
	if f == nil || f.moves == nil {
		return nil
	}
	out := f.moves.report()
	out.Followed, out.Broken = len(f.pointers), f.broken
	out.TablesS, out.WholeS, out.TotalS, out.HeirsS = f.tables.ends(), f.whole.ends(), f.total.ends(), f.heirs.ends()
	out.TotalMaxS = f.total.sorted().at(1)
	for _, p := range f.pointers {
		if p.path.began != 0 {
			out.Unmended++
		}
	}
	return out
}
