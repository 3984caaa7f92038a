package publish

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// farewell is the withdrawal of everything that this node serves.
type farewell struct {
	keys []pointers.Key // not yet withdrawn, by application
	open int            // publications that some root has not answered
}

// OnWithdraw withdraws everything because this node leaves (JSAC §III-C.2). It posts Withdrawn when
// all roots know, or after Leave. Enough of them do not suffice: soon nobody will ask the others
// again.
func (p *Publisher) OnWithdraw(e env.Env) {
	if p.leaving != nil {
		return
	}
	p.leaving = &farewell{}
	for _, w := range p.batchWaiters() {
		p.end(e, w, env.NotJoined)
	}
	for _, o := range p.Served.Sorted() {
		if !o.Signed() {
			p.Served.Remove(o.Key()) // nobody knows of it
			continue
		}
		p.leaving.keys = append(p.leaving.keys, o.Key())
	}
	slices.SortStableFunc(p.leaving.keys, func(a, b pointers.Key) int { return cmp.Compare(a.App, b.App) })
	p.arm(e, timerLeft, e.Now().Add(p.cfg.Leave))
	p.onFarewell(e)
}

// onFarewell withdraws the next portion.
func (p *Publisher) onFarewell(e env.Env) {
	f := p.leaving
	if f == nil {
		return
	}
	if !p.withdrawBatch(e, f) {
		portion := f.keys[:min(len(f.keys), p.cfg.Portion)]
		f.keys = f.keys[len(portion):]
		f.open += len(portion)
		for _, key := range portion {
			p.Served.Remove(key)
			p.beginSingle(e, key, &publication{withdrawn: true, farewell: f})
		}
	}
	switch {
	case p.leaving != f: // it ended within beginSingle
	case len(f.keys) > 0:
		p.arm(e, timerFarewell, e.Now().Add(step))
	case f.open == 0:
		p.endFarewell(e)
	}
}

// withdrawBatch withdraws the next objects as a batch, if enough of them are of one application.
func (p *Publisher) withdrawBatch(e env.Env, f *farewell) bool {
	var guids []idspace.ID
	for _, key := range f.keys[:min(len(f.keys), republishBatch)] {
		if key.App != f.keys[0].App {
			break
		}
		guids = append(guids, key.GUID)
	}
	if len(guids) < minBatch {
		return false
	}
	part, err := batch.Build(p.cfg.Space, guids, p.cfg.Roots)
	if err != nil {
		return false // two of them have one key: they go one by one
	}
	pub := &publication{app: f.keys[0].App, objects: guids, withdrawn: true, farewell: f}
	f.keys = f.keys[len(guids):]
	f.open++
	for _, guid := range guids {
		p.Served.Remove(pub.key(guid))
	}
	p.beginBatch(e, pub, part, e.Now().Add(p.cfg.Leave))
	return true
}

// parted notes that all roots have answered a publication, or that it was given up.
func (p *Publisher) parted(e env.Env, pub *publication) {
	f := pub.farewell
	if f == nil || f != p.leaving {
		return
	}
	if f.open--; f.open == 0 && len(f.keys) == 0 {
		p.endFarewell(e)
	}
}

// endFarewell reports that everything was withdrawn, as far as there was time.
func (p *Publisher) endFarewell(e env.Env) {
	if p.leaving == nil {
		return
	}
	for _, key := range p.leaving.keys {
		p.Served.Remove(key)
	}
	p.leaving, p.left = nil, true
	p.disarm(e, timerLeft)
	p.disarm(e, timerFarewell)
	e.Post(&env.Withdrawn{})
}
