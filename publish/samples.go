package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A node on the way can drop its part of a batch, and acknowledge it all the same. So this node
// looks for some objects of each batch at the nodes nearest to their keys. If one is missing there,
// package placement stores there whatever belongs there, and this node looks for more objects: who
// lies once lies again.

const (
	objectsPerSample = 16 // one of so many objects of a batch is looked for
	maxSamples       = 16 // of one batch, while nothing is missing
	moreSamples      = 32 // for each object that is missing
	maxMore          = 1024
	samplesAtOnce    = 16
)

// sampling looks for objects of one batch.
type sampling struct {
	batch   *pointers.Batch
	due     mono.Time
	objects []idspace.ID           // in a random order; nil until it begins
	next    int                    // the next of them, first under salt 0, then under the others
	samples int                    // how many are looked for even if nothing is missing
	near    *idspace.Regions[bool] // keys near which it has looked
}

// sampleLater has objects of a batch looked for in some seconds: heirs get their copies later.
func (p *Publisher) sampleLater(e env.Env, b *pointers.Batch) {
	if p.cfg.Trusting || slices.ContainsFunc(p.samplings, func(s *sampling) bool { return s.batch == b }) {
		return
	}
	s := &sampling{batch: b, due: e.Now().Add(surveyAfter/2 + p.random(e, surveyAfter))}
	p.samplings = append(p.samplings, s)
	p.armSampling(e, 0)
}

func (p *Publisher) armSampling(e env.Env, pause time.Duration) {
	if len(p.samplings) > 0 && p.sampled < samplesAtOnce {
		p.arm(e, timerSample, max(p.samplings[0].due, e.Now().Add(pause)))
	}
}

// onSample looks for the next objects of the oldest batch.
func (p *Publisher) onSample(e env.Env) {
	if p.leaving != nil || p.left {
		p.samplings = nil
	}
	for range p.cfg.Portion {
		if len(p.samplings) == 0 || p.samplings[0].due > e.Now() || p.sampled == samplesAtOnce {
			break
		}
		s := p.samplings[0]
		if s.objects == nil {
			p.beginSampling(e, s)
		}
		switch {
		case s.next == len(s.objects)*p.cfg.Roots:
			p.samplings = p.samplings[1:]
		case s.samples+p.more == 0 && p.sampled > 0:
			return // the answers tell whether to go on
		default:
			p.sample(e, s)
		}
	}
	p.armSampling(e, step)
}

func (p *Publisher) beginSampling(e env.Env, s *sampling) {
	for o := range s.batch.Objects() {
		s.objects = append(s.objects, o.GUID)
	}
	e.Rand().Shuffle(len(s.objects), func(i, j int) { s.objects[i], s.objects[j] = s.objects[j], s.objects[i] })
	s.samples = min((len(s.objects)+objectsPerSample-1)/objectsPerSample, maxSamples)
	s.near = idspace.NewRegions[bool](p.cfg.Space)
}

// sample looks for one object under one salt, if there is a reason to, and it has not looked near
// that key.
func (p *Publisher) sample(e env.Env, s *sampling) {
	key, salt := pointers.Key{GUID: s.objects[s.next%len(s.objects)], App: s.batch.App}, s.next/len(s.objects)
	s.next++
	at := p.cfg.Space.Salted(key.GUID, salt, p.cfg.Roots)
	if known, _ := s.near.Find(at); known || !p.Served.Has(key) {
		return
	}
	switch {
	case s.samples > 0:
		s.samples--
	case p.Placement.HasOutposts(at): // they are given up unless somebody looks whether they are needed
	case p.more > 0:
		p.more--
	default:
		return
	}
	p.sampled++
	e.Post(&env.Survey{GUID: key.GUID, App: key.App, Salts: []int{salt}, Sample: true})
}

// onSampled goes on when it is known whether an object is where it should be.
func (p *Publisher) onSampled(e env.Env, m *env.Surveyed) {
	p.sampled--
	salt := m.Salts[0]
	if r := m.Roots[salt]; len(p.samplings) > 0 && p.samplings[0].near != nil && len(r.Have)+len(r.Lack) > 0 {
		p.samplings[0].near.Set(p.cfg.Space.Salted(m.GUID, salt, p.cfg.Roots), r.Digits, true)
	}
	p.armSampling(e, 0)
}
