package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A malicious node on the path can drop its part of a batch and still acknowledge it. So this node
// audits a random sample of each batch at the nodes closest to the sampled keys. If a pointer is
// missing, package placement stores all pointers that belong at those nodes directly. The sample
// then grows, because a node that has dropped one pointer has probably dropped others.

const (
	objectsPerSample   = 16 // initial sampling rate: one object in this many
	maxSamples         = 16 // maximum initial samples per batch
	samplesPerMiss     = 32 // samples added for each audit that finds a pointer missing
	maxExtraSamples    = 1024
	maxSamplesInFlight = 16
)

// sampling is the state of the sample audits of one batch.
type sampling struct {
	batch   *pointers.Batch
	due     mono.Time
	objects []idspace.ID           // shuffled; nil until sampling starts
	next    int                    // cursor over all objects under salt 0, then salt 1, and so on
	samples int                    // remaining initial samples, taken even if nothing is missing
	covered *idspace.Regions[bool] // key regions that completed audits have covered
}

// sampleLater schedules the sampling of batch b in a few seconds, when the roots' successors have
// received their copies.
func (p *Publisher) sampleLater(e env.Env, b *pointers.Batch) {
	if p.cfg.Trusting || slices.ContainsFunc(p.samplings, func(s *sampling) bool { return s.batch == b }) {
		return
	}
	s := &sampling{batch: b, due: e.Now().Add(auditDelay/2 + p.random(e, auditDelay))}
	p.samplings = append(p.samplings, s)
	p.armSampling(e, 0)
}

func (p *Publisher) armSampling(e env.Env, delay time.Duration) {
	if len(p.samplings) > 0 && p.samplesInFlight < maxSamplesInFlight {
		p.arm(e, timerSample, max(p.samplings[0].due, e.Now().Add(delay)))
	}
}

// onSample starts the next sample audits of the oldest batch.
func (p *Publisher) onSample(e env.Env) {
	if p.leaving != nil || p.left {
		p.samplings = nil
	}
	for range p.cfg.Portion {
		if len(p.samplings) == 0 || p.samplings[0].due > e.Now() || p.samplesInFlight == maxSamplesInFlight {
			break
		}
		s := p.samplings[0]
		if s.objects == nil {
			p.beginSampling(e, s)
		}
		switch {
		case s.next == len(s.objects)*p.cfg.Roots:
			p.samplings = p.samplings[1:]
		case s.samples+p.extraSamples == 0 && p.samplesInFlight > 0:
			return // the running audits decide whether more samples are needed
		default:
			p.sample(e, s)
		}
	}
	p.armSampling(e, chunkInterval)
}

func (p *Publisher) beginSampling(e env.Env, s *sampling) {
	for o := range s.batch.Objects() {
		s.objects = append(s.objects, o.GUID)
	}
	e.Rand().Shuffle(len(s.objects), func(i, j int) { s.objects[i], s.objects[j] = s.objects[j], s.objects[i] })
	s.samples = min((len(s.objects)+objectsPerSample-1)/objectsPerSample, maxSamples)
	s.covered = idspace.NewRegions[bool](p.cfg.Space)
}

// sample audits the next object and salt of s, unless an earlier audit has covered that key or no
// more samples are needed.
func (p *Publisher) sample(e env.Env, s *sampling) {
	key, salt := pointers.Key{GUID: s.objects[s.next%len(s.objects)], App: s.batch.App}, s.next/len(s.objects)
	s.next++
	at := p.cfg.Space.Salted(key.GUID, salt, p.cfg.Roots)
	if known, _ := s.covered.Find(at); known || !p.Served.Has(key) {
		return
	}
	switch {
	case s.samples > 0:
		s.samples--
	case p.Placement.HasOutposts(at): // direct replicas are dropped unless an audit shows that they are needed
	case p.extraSamples > 0:
		p.extraSamples--
	default:
		return
	}
	p.samplesInFlight++
	e.Post(&env.Survey{GUID: key.GUID, App: key.App, Salts: []int{salt}, Sample: true})
}

// onSampled records the key region that a sample audit has covered, and continues sampling.
func (p *Publisher) onSampled(e env.Env, m *env.Surveyed) {
	p.samplesInFlight--
	salt := m.Salts[0]
	if r := m.Roots[salt]; len(p.samplings) > 0 && p.samplings[0].covered != nil && len(r.Have)+len(r.Lack) > 0 {
		p.samplings[0].covered.Set(p.cfg.Space.Salted(m.GUID, salt, p.cfg.Roots), r.Digits, true)
	}
	p.armSampling(e, 0)
}
