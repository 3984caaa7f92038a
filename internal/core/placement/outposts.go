package placement

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A node on the path to a root may drop what it should pass on. So the server of an object looks
// whether its pointer is at the nodes nearest to each key (publish.OnSurveyed). Where it is not,
// the server stores it there itself. Such nodes are its outposts. They need not be its neighbors,
// and are dialed whenever they are to hear something.
type outpost struct {
	nodes []idspace.ID
	until mono.Time // the server looks again before
}

const (
	// outpostLife is longer than the time until an object is published again, and looked at.
	outpostLife = 40 * time.Minute
	// maxOutposts is for how many keys, or regions of keys, this node has outposts.
	maxOutposts = 1024
	// lastWord is how long a former outpost is still dialed: it has to hear that it is one no more.
	lastWord = 2 * time.Minute
)

// OnSurveyed stores a pointer of this node at those that should have it and do not.
func (pl *Placer) OnSurveyed(e env.Env, m *env.Surveyed) {
	p := pl.Store.Find(pointers.Key{GUID: m.GUID, App: m.App}, pl.cfg.Self)
	if p == nil || p.State != pointers.Live {
		return
	}
	for salt, r := range m.Roots {
		if len(r.Have)+len(r.Lack) > 0 { // otherwise it was not looked at, or nobody has answered
			digits := pl.cfg.Space.Digits()
			if m.Sample {
				digits = r.Digits
			}
			pl.setOutposts(e, path{p, salt, len(m.Roots)}, digits, r)
		}
	}
	pl.flush(e)
}

// setOutposts keeps the outposts that have a pointer, and adds those that lack it. They are for all
// keys that begin with so many digits of this one.
func (pl *Placer) setOutposts(e env.Env, on path, digits int, r env.Surrounding) {
	key := pl.key(on)
	before, known := pl.outposts.Get(key, digits)
	if !known && pl.outposts.Len() >= maxOutposts {
		return
	}
	nodes := slices.DeleteFunc(slices.Clone(before.nodes), func(id idspace.ID) bool { return !slices.Contains(r.Have, id) })
	if nodes = append(nodes, r.Lack...); len(nodes) == 0 {
		pl.outposts.Delete(key, digits)
	} else {
		pl.outposts.Set(key, digits, outpost{nodes, e.Now().Add(outpostLife)})
	}
	for _, id := range nodes {
		pl.dialed[id] = e.Now().Add(outpostLife)
	}
	for _, id := range before.nodes {
		if !slices.Contains(nodes, id) {
			pl.dialed[id] = e.Now().Add(lastWord)
		}
	}
	switch {
	case slices.Equal(before.nodes, nodes):
	case digits < pl.cfg.Space.Digits(): // it concerns many pointers
		pl.sweepAll(e)
	default:
		pl.place(e, on)
	}
}

// HasOutposts reports whether this node has outposts for a key.
func (pl *Placer) HasOutposts(key idspace.ID) bool {
	_, has := pl.outposts.Find(key)
	return has
}

// dialing returns an Env that dials outposts when something is sent to them.
func (pl *Placer) dialing(e env.Env) env.Env {
	if len(pl.dialed) == 0 {
		return e
	}
	return dialer{e, pl}
}

type dialer struct {
	env.Env
	*Placer
}

// Send sends m, and opens a connection first if the receiver is an outpost and no neighbor.
func (d dialer) Send(to idspace.ID, m wire.Message) {
	if d.dialed[to] > d.Now() && !d.Links.Linked(to) {
		d.SendDial(to, m)
		return
	}
	d.Env.Send(to, m)
}

// forgetOutposts forgets those that were not confirmed for long.
func (pl *Placer) forgetOutposts(now mono.Time) {
	pl.outposts.DeleteFunc(func(o outpost) bool { return o.until <= now })
	maps.DeleteFunc(pl.dialed, func(_ idspace.ID, until mono.Time) bool { return until <= now })
}
