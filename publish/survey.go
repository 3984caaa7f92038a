package publish

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// That a root has acknowledged a publish proves little: any node on the way can answer in its
// place. So if an answer is late, or comes from a node that is not likely the root, this node looks
// itself whether those nearest to the keys have its pointer. Package placement stores it where it
// is missing.

const (
	surveyAfter = 3 * time.Second // from a publish to a look: heirs get their copies later
	surveyAgain = time.Minute     // to the next look if something was missing
	surveyPause = 50 * time.Millisecond
	recheck     = time.Second // while a caller waits, or if other keys are to be looked at, too

	// enoughHave is how many nodes next to a key must have a pointer for the root to count as
	// having acknowledged it.
	enoughHave = 2
)

// look is an object that is due to be looked after.
type look struct {
	due    mono.Time
	key    pointers.Key
	salts  []int // nil: all
	before int   // how often something was missing already
}

// maxDoubled bounds how often the time to the next look doubles. Something may be missing for ever,
// for instance where the nodes nearest to a key lie.
const maxDoubled = 5

// Directory knows where nodes are on the ring.
type Directory interface {
	// Doubts reports whether a node is probably not the root of a key.
	Doubts(e env.Env, root, key idspace.ID) bool
}

// surveyIfDoubtful plans a look at the keys of an object for which a node has answered that is
// hardly their root.
func (p *Publisher) surveyIfDoubtful(e env.Env, pub *publication) {
	if p.cfg.Trusting || pub.withdrawn {
		return
	}
	var salts []int
	for salt, at := range pub.roots {
		if p.Directory.Doubts(e, at.id, p.cfg.Space.Salted(pub.objects[0], salt, p.cfg.Roots)) {
			salts = append(salts, salt)
		}
	}
	if len(salts) > 0 {
		p.surveyIn(e, look{key: pub.key(pub.objects[0]), salts: salts}, surveyAfter/2+p.random(e, surveyAfter))
	}
}

// surveySoon looks at once at the keys of an object for which nobody has answered.
func (p *Publisher) surveySoon(e env.Env, pub *publication) {
	if p.cfg.Trusting || pub.withdrawn || pub.surveyed {
		return
	}
	pub.surveyed = true
	var salts []int
	for salt, at := range pub.roots {
		if !at.answered {
			salts = append(salts, salt)
		}
	}
	p.surveyIn(e, look{key: pub.key(pub.objects[0]), salts: salts}, 0)
}

// surveyIn has an object looked at after a while. There is one look for each object: the earlier
// one stays.
func (p *Publisher) surveyIn(e env.Env, l look, in time.Duration) {
	l.due = e.Now().Add(in)
	if i := slices.IndexFunc(p.looks, func(o look) bool { return o.key == l.key }); i >= 0 {
		if l.due = min(l.due, p.looks[i].due); !slices.Equal(l.salts, p.looks[i].salts) {
			l.salts = nil
		}
		p.looks = slices.Delete(p.looks, i, i+1)
	}
	at, _ := slices.BinarySearchFunc(p.looks, l.due+1, func(l look, t mono.Time) int { return cmp.Compare(l.due, t) })
	p.looks = slices.Insert(p.looks, at, l)
	p.armSurvey(e)
}

// armSurvey has the next object looked at when it is due, but not at once after the last one.
func (p *Publisher) armSurvey(e env.Env) {
	if len(p.looks) > 0 {
		p.arm(e, timerSurvey, max(p.looks[0].due, p.nextLook))
	}
}

// onSurvey looks at the next object that is still served.
func (p *Publisher) onSurvey(e env.Env) {
	for len(p.looks) > 0 && max(p.looks[0].due, p.nextLook) <= e.Now() {
		l := p.looks[0]
		p.looks = slices.Delete(p.looks, 0, 1)
		if o := p.Served.Find(l.key); o == nil || !o.Signed() || p.leaving != nil || p.left {
			continue
		}
		if l.salts == nil {
			l.salts = p.allSalts()
		}
		e.Post(&env.Survey{GUID: l.key.GUID, App: l.key.App, Salts: l.salts, Before: l.before})
		p.nextLook = e.Now().Add(surveyPause)
	}
	p.armSurvey(e)
}

// OnSurveyed counts the roots around which enough nodes have the pointer. It plans another look if
// something was missing, which package placement stores meanwhile, or if nobody has answered.
func (p *Publisher) OnSurveyed(e env.Env, m *env.Surveyed) {
	missing := slices.ContainsFunc(m.Roots, func(r env.Surrounding) bool { return len(r.Lack) > 0 })
	if missing {
		p.more = min(p.more+moreSamples, maxMore)
	}
	if m.Sample {
		p.onSampled(e, m)
		return
	}
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if pub := p.singles[key]; pub != nil && !pub.withdrawn {
		p.countSurveyed(e, pub, m)
	}
	unanswered := slices.ContainsFunc(m.Salts, func(salt int) bool { return len(m.Roots[salt].Have)+len(m.Roots[salt].Lack) == 0 })
	pub := p.singles[key]
	switch {
	case pub != nil && len(pub.waiters) > 0:
		p.surveyIn(e, look{key: key}, recheck)
	case missing && len(m.Salts) < p.cfg.Roots: // who lies about one key lies about others
		p.surveyIn(e, look{key: key}, recheck)
	case missing || unanswered || pub != nil:
		p.surveyIn(e, look{key: key, before: min(m.Before+1, maxDoubled)}, (surveyAgain/2+p.random(e, surveyAgain))<<m.Before)
	}
}

// countSurveyed takes for answered what two nodes have.
func (p *Publisher) countSurveyed(e env.Env, pub *publication, m *env.Surveyed) {
	for salt, r := range m.Roots {
		if at := &pub.roots[salt]; !at.answered && len(r.Have) >= enoughHave {
			at.answered, at.id = true, r.Have[0]
			p.count(pub, 0, true)
		}
	}
	p.settle(e, pub)
}

func (p *Publisher) allSalts() (all []int) {
	for salt := range p.cfg.Roots {
		all = append(all, salt)
	}
	return all
}
