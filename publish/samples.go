package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// Sample audits: a malicious node on the path can drop its part of a batch and still acknowledge
// it. So this node picks a random sample of each batch, and checks that the nodes closest to the
// sampled keys hold the pointers. If a pointer is missing, package placement sends these nodes all
// the pointers that they should hold. More samples are then taken, because a node that has dropped
// one pointer has probably dropped others.

const (
	objectsPerSample   = 16 // initial sampling rate: one object in this many
	maxSamples         = 16 // maximum initial samples per batch
	samplesPerMiss     = 32 // samples added for each audit that finds a pointer missing
	maxExtraSamples    = 1024
	maxSamplesInFlight = 16

	// minSamples is the minimum number of initial samples per batch. The chance that samples reveal
	// a loss depends on their number, not on the size of the batch. If half of the pointers are
	// missing, two samples overlook it once in 4 times, and eight samples once in 256. A batch with
	// fewer objects is sampled under several salts.
	minSamples = 8
	// runCandidates is the number of random objects of a run from which its samples are taken.
	runCandidates = 512
)

// sampling is the state of the sample audits of one batch.
type sampling struct {
	batch   *pointers.Batch   // nil for a run
	run     *pointers.Segment // nil for a batch
	app     string
	due     mono.Time
	objects []idspace.ID           // shuffled; nil until sampling starts
	next    int                    // position in the list of all objects with salt 0, then salt 1, and so on
	samples int                    // remaining samples to take even if no pointer is missing
	covered *idspace.Regions[bool] // key prefixes that completed audits have already checked
}

// sampleLater schedules an audit of a random sample of batch b. The audit starts after a few
// seconds, so that the roots have had time to replicate the pointers.
func (p *Publisher) sampleLater(e env.Env, b *pointers.Batch) {
	p.addSampling(e, &sampling{batch: b, app: b.App})
}

// sampleRunLater is sampleLater for a run.
func (p *Publisher) sampleRunLater(e env.Env, seg *pointers.Segment) {
	p.addSampling(e, &sampling{run: seg, app: seg.App})
}

func (p *Publisher) addSampling(e env.Env, s *sampling) {
	if p.cfg.Trusting || slices.ContainsFunc(p.samplings, func(o *sampling) bool { return o.batch == s.batch && o.run == s.run }) {
		return
	}
	s.due = e.Now().Add(auditDelay/2 + randomDuration(e, auditDelay))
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
		case s.run != nil && p.extraSamples == 0 && p.samplesInFlight >= p.cfg.Roots:
			return // they may cover the next samples
		default:
			p.sample(e, s)
		}
	}
	p.armSampling(e, chunkInterval)
}

func (p *Publisher) beginSampling(e env.Env, s *sampling) {
	if s.run != nil {
		for range runCandidates {
			s.objects = append(s.objects, s.run.GUID(e.Rand().IntN(s.run.Objects.Len())))
		}
	} else {
		for o := range s.batch.Objects() {
			s.objects = append(s.objects, o.GUID)
		}
	}
	e.Rand().Shuffle(len(s.objects), func(i, j int) { s.objects[i], s.objects[j] = s.objects[j], s.objects[i] })
	s.samples = min(max((len(s.objects)+objectsPerSample-1)/objectsPerSample, minSamples), maxSamples)
	s.covered = idspace.NewRegions[bool](p.cfg.Space)
	if s.run == nil {
		return
	}
	if p.runsCoveredUntil <= e.Now() {
		p.runsCovered, p.runsCoveredUntil = s.covered, e.Now().Add(auditRetryDelay)
	}
	s.covered = p.runsCovered
}

// sample starts an audit of the next key (an object and a salt) of s. It skips the key if an
// earlier audit has already checked that part of the key space, or if no more samples are needed.
func (p *Publisher) sample(e env.Env, s *sampling) {
	key, salt := pointers.Key{GUID: s.objects[s.next%len(s.objects)], App: s.app}, s.next/len(s.objects)
	if s.run != nil { // Under one salt, all its objects may have the same first hop.
		salt = (salt + s.next%len(s.objects)) % p.cfg.Roots
	}
	s.next++
	at := p.cfg.Space.Salted(key.GUID, salt, p.cfg.Roots)
	if known, _ := s.covered.Find(at); known || !p.Served.Has(key) {
		if known && s.run != nil {
			s.samples = max(s.samples-1, 0)
		}
		return
	}
	switch {
	case s.samples > 0:
		s.samples--
	case p.Placement.HasOutposts(at): // always audit: direct replicas expire unless an audit shows a need for them
	case p.extraSamples > 0:
		p.extraSamples--
	default:
		return
	}
	p.samplesInFlight++
	e.Post(&env.Survey{GUID: key.GUID, App: key.App, Salts: []int{salt}, Sample: true})
}

// onSampled handles the result of a sample audit. It records the key prefix for which the result
// holds, so that other keys with this prefix are skipped, and continues sampling.
func (p *Publisher) onSampled(e env.Env, m *env.Surveyed) {
	p.samplesInFlight--
	salt := m.Salts[0]
	if r := m.Roots[salt]; len(p.samplings) > 0 && p.samplings[0].covered != nil && len(r.Have)+len(r.Lack) > 0 {
		p.samplings[0].covered.Set(p.cfg.Space.Salted(m.GUID, salt, p.cfg.Roots), r.Digits, true)
	}
	p.armSampling(e, 0)
}
