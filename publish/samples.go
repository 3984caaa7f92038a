package publish

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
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

// samples runs the sample audits of batches and runs.
type samples struct {
	space     idspace.Space
	roots     int
	trusting  bool
	placement Placement
	served    *pointers.Served

	timers    *timers
	departure *departure

	samplings []*sampling // batches whose objects await a sample audit, oldest first
	inFlight  int         // sample audits in flight
	extra     int         // additional samples to take because audits found pointers missing
	// For a while, an audit of one run also covers the same keys of others, which take the same
	// paths.
	runsCovered      *idspace.Regions[bool]
	runsCoveredUntil mono.Time
}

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

// addBatch schedules an audit of a random sample of batch b. The audit starts after a few
// seconds, so that the roots have had time to replicate the pointers.
func (ss *samples) addBatch(e env.Env, b *pointers.Batch) {
	ss.add(e, &sampling{batch: b, app: b.App})
}

// addRun is addBatch for a run.
func (ss *samples) addRun(e env.Env, seg *pointers.Segment) {
	ss.add(e, &sampling{run: seg, app: seg.App})
}

func (ss *samples) add(e env.Env, s *sampling) {
	if ss.trusting || slices.ContainsFunc(ss.samplings, func(o *sampling) bool { return o.batch == s.batch && o.run == s.run }) {
		return
	}
	s.due = e.Now().Add(env.Jitter(e, auditDelay))
	ss.samplings = append(ss.samplings, s)
	ss.arm(e, 0)
}

// takeMore raises the number of samples, because an audit has found a pointer missing.
func (ss *samples) takeMore() {
	ss.extra = min(ss.extra+samplesPerMiss, maxExtraSamples)
}

func (ss *samples) arm(e env.Env, delay time.Duration) {
	if len(ss.samplings) > 0 && ss.inFlight < maxSamplesInFlight {
		ss.timers.arm(e, timerSample, max(ss.samplings[0].due, e.Now().Add(delay)))
	}
}

// onTimer starts the next sample audits of the oldest batch.
func (ss *samples) onTimer(e env.Env) {
	if ss.departure.isLeavingOrGone() {
		ss.samplings = nil
	}
	for range portionSize {
		if len(ss.samplings) == 0 || ss.samplings[0].due > e.Now() || ss.inFlight == maxSamplesInFlight {
			break
		}
		s := ss.samplings[0]
		if s.objects == nil {
			ss.begin(e, s)
		}
		switch {
		case s.next == len(s.objects)*ss.roots:
			ss.samplings = ss.samplings[1:]
		case s.samples+ss.extra == 0 && ss.inFlight > 0:
			return // the running audits decide whether more samples are needed
		case s.run != nil && ss.extra == 0 && ss.inFlight >= ss.roots:
			return // they may cover the next samples
		default:
			ss.sample(e, s)
		}
	}
	ss.arm(e, chunkInterval)
}

func (ss *samples) begin(e env.Env, s *sampling) {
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
	s.covered = idspace.NewRegions[bool](ss.space)
	if s.run == nil {
		return
	}
	if ss.runsCoveredUntil <= e.Now() {
		ss.runsCovered, ss.runsCoveredUntil = s.covered, e.Now().Add(auditRetryDelay)
	}
	s.covered = ss.runsCovered
}

// sample starts an audit of the next key (an object and a salt) of s. It skips the key if an
// earlier audit has already checked that part of the key space, or if no more samples are needed.
func (ss *samples) sample(e env.Env, s *sampling) {
	key, salt := pointers.Key{GUID: s.objects[s.next%len(s.objects)], App: s.app}, s.next/len(s.objects)
	if s.run != nil { // Under one salt, all its objects may have the same first hop.
		salt = (salt + s.next%len(s.objects)) % ss.roots
	}
	s.next++
	at := ss.space.Salted(key.GUID, salt, ss.roots)
	if known, _ := s.covered.Find(at); known || !ss.served.Has(key) {
		if known && s.run != nil {
			s.samples = max(s.samples-1, 0)
		}
		return
	}
	switch {
	case s.samples > 0:
		s.samples--
	case ss.placement.HasDirectReplicas(at): // always audit: direct replicas expire unless an audit shows a need for them
	case ss.extra > 0:
		ss.extra--
	default:
		return
	}
	ss.inFlight++
	e.Post(&env.Audit{GUID: key.GUID, App: key.App, Salts: []int{salt}, Sample: true})
}

// onResult handles the result of a sample audit. It records the key prefix for which the result
// holds, so that other keys with this prefix are skipped, and continues sampling.
func (ss *samples) onResult(e env.Env, m *env.Audited) {
	ss.inFlight--
	salt := m.Salts[0]
	if r := m.Roots[salt]; len(ss.samplings) > 0 && ss.samplings[0].covered != nil && len(r.Have)+len(r.Lack) > 0 {
		ss.samplings[0].covered.Set(ss.space.Salted(m.GUID, salt, ss.roots), r.Digits, true)
	}
	ss.arm(e, 0)
}
