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

// Placement audits: any node on the path of a publish request can forge the root's acknowledgement.
// An acknowledgement is suspicious if it is late, or if its sender is too far from the key to be
// the root. This node then asks the nodes closest to the key directly whether they hold its
// pointer. Package placement stores the pointer where it is missing.

const (
	auditDelay      = 3 * time.Second // mean wait after a publish, so that roots have replicated the pointer
	auditRetryDelay = time.Minute     // mean delay before a failed audit is repeated
	auditInterval   = 50 * time.Millisecond
	recheckDelay    = time.Second // delay of a repeat audit that is urgent; see OnSurveyed

	// maxAuditDeferral is how long an audit waits for the end of congestion, which is the more likely
	// cause of a late acknowledgement.
	maxAuditDeferral = 30 * time.Second
	// minHolders is the number of nodes closest to a key that an audit must find holding the pointer.
	// Such an audit result substitutes for the root's acknowledgement.
	minHolders = 2
)

// scheduledAudit is a pending placement audit of one object.
type scheduledAudit struct {
	due      mono.Time
	key      pointers.Key
	salts    []int // the salts to audit; nil means all
	failures int   // number of earlier failed audits, for the backoff
}

// maxAuditDoublings limits the exponential backoff between audits. An audit may fail forever, for
// example if the nodes closest to a key are malicious.
const maxAuditDoublings = 5

// Directory estimates from the density of node IDs which nodes are plausible roots.
type Directory interface {
	// Doubts reports whether the node root is too far from key to be believed as the key's root.
	Doubts(e env.Env, root, key idspace.ID) bool
}

// auditImplausibleRoots schedules an audit of each key of pub whose acknowledgement came from a
// node that is too far from the key to be its root.
func (p *Publisher) auditImplausibleRoots(e env.Env, pub *publication) {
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
		p.scheduleAudit(e, scheduledAudit{key: pub.key(pub.objects[0]), salts: salts}, auditDelay/2+randomDuration(e, auditDelay))
	}
}

// auditUnansweredRoots schedules an immediate audit of those keys of pub whose roots have not
// replied. It does so only once per publication.
func (p *Publisher) auditUnansweredRoots(e env.Env, pub *publication) {
	if p.cfg.Trusting || pub.withdrawn || pub.audited {
		return
	}
	pub.audited = true
	var salts []int
	for salt, at := range pub.roots {
		if !at.answered {
			salts = append(salts, salt)
		}
	}
	p.scheduleAudit(e, scheduledAudit{key: pub.key(pub.objects[0]), salts: salts}, 0)
}

// scheduleAudit schedules the audit l after the given delay. If an audit of the same object is
// already scheduled, the two are merged and run at the earlier time.
func (p *Publisher) scheduleAudit(e env.Env, l scheduledAudit, in time.Duration) {
	l.due = e.Now().Add(in)
	if i := slices.IndexFunc(p.audits, func(o scheduledAudit) bool { return o.key == l.key }); i >= 0 {
		l.due = min(l.due, p.audits[i].due)
		if !slices.Equal(l.salts, p.audits[i].salts) {
			l.salts = nil
		}
		p.audits = slices.Delete(p.audits, i, i+1)
	}
	at, _ := slices.BinarySearchFunc(p.audits, l.due+1, func(l scheduledAudit, t mono.Time) int { return cmp.Compare(l.due, t) })
	p.audits = slices.Insert(p.audits, at, l)
	p.armAudit(e)
}

// armAudit sets the timer for the next audit, keeping at least auditInterval between audits.
func (p *Publisher) armAudit(e env.Env) {
	if len(p.audits) > 0 {
		p.arm(e, timerAudit, max(p.audits[0].due, p.nextAudit))
	}
}

// onAuditTimer starts the next due audit, skipping objects that are no longer served.
func (p *Publisher) onAuditTimer(e env.Env) {
	if e.Congested() && len(p.audits) > 0 && e.Now().Sub(p.audits[0].due) < maxAuditDeferral {
		p.nextAudit = e.Now().Add(recheckDelay)
	}
	for len(p.audits) > 0 && max(p.audits[0].due, p.nextAudit) <= e.Now() {
		l := p.audits[0]
		p.audits = slices.Delete(p.audits, 0, 1)
		if o := p.Served.Find(l.key); o == nil || !o.Signed() || p.leaving != nil || p.left {
			continue
		}
		if l.salts == nil {
			l.salts = p.allSalts()
		}
		e.Post(&env.Survey{GUID: l.key.GUID, App: l.key.App, Salts: l.salts, Before: l.failures})
		p.nextAudit = e.Now().Add(auditInterval)
	}
	p.armAudit(e)
}

// OnSurveyed handles the result of a placement audit, which checks that the nodes closest to an
// object's keys hold this node's pointer. If enough nodes near a key hold it, that key's root
// counts as having acknowledged. The audit is repeated later if a pointer was missing (package
// placement stores it in the meantime), or if no node responded for some key.
func (p *Publisher) OnSurveyed(e env.Env, m *env.Surveyed) {
	missing := slices.ContainsFunc(m.Roots, func(r env.Surrounding) bool { return len(r.Lack) > 0 })
	if missing {
		p.extraSamples = min(p.extraSamples+samplesPerMiss, maxExtraSamples)
	}
	if m.Sample {
		p.onSampled(e, m)
		return
	}
	key := pointers.Key{GUID: m.GUID, App: m.App}
	if pub := p.singles[key]; pub != nil && !pub.withdrawn {
		p.countAudited(e, pub, m)
	}
	unanswered := slices.ContainsFunc(m.Salts, func(salt int) bool { return len(m.Roots[salt].Have)+len(m.Roots[salt].Lack) == 0 })
	pub := p.singles[key]
	switch {
	case pub != nil && len(pub.waiters) > 0:
		p.scheduleAudit(e, scheduledAudit{key: key}, recheckDelay)
	case missing && len(m.Salts) < p.cfg.Roots: // a pointer was missing, so audit the other keys too
		p.scheduleAudit(e, scheduledAudit{key: key}, recheckDelay)
	case missing || unanswered || pub != nil:
		p.scheduleAudit(e, scheduledAudit{key: key, failures: min(m.Before+1, maxAuditDoublings)}, (auditRetryDelay/2+randomDuration(e, auditRetryDelay))<<m.Before)
	}
}

// countAudited counts a root as acknowledged if minHolders nodes near its key hold the pointer.
func (p *Publisher) countAudited(e env.Env, pub *publication, m *env.Surveyed) {
	for salt, r := range m.Roots {
		if at := &pub.roots[salt]; !at.answered && len(r.Have) >= minHolders {
			at.answered, at.id = true, r.Have[0]
			p.count(pub, 0, true)
		}
	}
	p.evaluate(e, pub)
}

func (p *Publisher) allSalts() (all []int) {
	for salt := range p.cfg.Roots {
		all = append(all, salt)
	}
	return all
}
