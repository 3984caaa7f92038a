package publish

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Placement audits: any node on the path of a publish request can forge the root's acknowledgement.
// An acknowledgement is suspicious if it is late, or if its sender is too far from the key to be
// the root. This node then asks the nodes closest to the key directly whether they hold its
// pointer. Package placement stores the pointer where it is missing.

const (
	auditDelay      = 3 * time.Second // mean wait after a publish, so that roots have replicated the pointer
	auditRetryDelay = time.Minute     // mean delay before a failed audit is repeated
	auditInterval   = 50 * time.Millisecond
	recheckDelay    = time.Second // delay of a repeat audit that is urgent; see OnAudited

	// maxAuditDeferral is how long an audit waits for the end of congestion, which is the more likely
	// cause of a late acknowledgement.
	maxAuditDeferral = 30 * time.Second
	// minHolders is the number of nodes closest to a key that an audit must find holding the pointer.
	// Such an audit result substitutes for the root's acknowledgement.
	minHolders = 2
)

// audits schedules the placement audits of single objects.
type audits struct {
	space     idspace.Space
	roots     int
	trusting  bool
	served    *pointers.Served
	directory Directory

	timers    *timers
	departure *departure

	scheduled []scheduledAudit // sorted by due time; at most one per object
	next      mono.Time        // earliest start of the next audit
}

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

// addImplausibleRoots schedules an audit of each key of pub whose acknowledgement came from a
// node that is too far from the key to be its root.
func (as *audits) addImplausibleRoots(e env.Env, pub *publication) {
	if as.trusting || pub.withdrawn {
		return
	}
	var salts []int
	for salt, at := range pub.roots {
		if as.directory.Doubts(e, at.id, as.space.Salted(pub.objects[0], salt, as.roots)) {
			salts = append(salts, salt)
		}
	}
	if len(salts) > 0 {
		as.schedule(e, scheduledAudit{key: pub.key(pub.objects[0]), salts: salts}, env.Jitter(e, auditDelay))
	}
}

// addUnansweredRoots schedules an immediate audit of those keys of pub whose roots have not
// replied. It does so only once per publication.
func (as *audits) addUnansweredRoots(e env.Env, pub *publication) {
	if as.trusting || pub.withdrawn || pub.audited {
		return
	}
	pub.audited = true
	var salts []int
	for salt, at := range pub.roots {
		if !at.answered {
			salts = append(salts, salt)
		}
	}
	as.schedule(e, scheduledAudit{key: pub.key(pub.objects[0]), salts: salts}, 0)
}

// schedule schedules the audit l after the given delay. If an audit of the same object is
// already scheduled, the two are merged and run at the earlier time.
func (as *audits) schedule(e env.Env, l scheduledAudit, in time.Duration) {
	l.due = e.Now().Add(in)
	if i := slices.IndexFunc(as.scheduled, func(o scheduledAudit) bool { return o.key == l.key }); i >= 0 {
		l.due = min(l.due, as.scheduled[i].due)
		if !slices.Equal(l.salts, as.scheduled[i].salts) {
			l.salts = nil
		}
		as.scheduled = slices.Delete(as.scheduled, i, i+1)
	}
	at, _ := slices.BinarySearchFunc(as.scheduled, l.due+1, func(l scheduledAudit, t mono.Time) int { return cmp.Compare(l.due, t) })
	as.scheduled = slices.Insert(as.scheduled, at, l)
	as.arm(e)
}

// arm sets the timer for the next audit, keeping at least auditInterval between audits.
func (as *audits) arm(e env.Env) {
	if len(as.scheduled) > 0 {
		as.timers.arm(e, timerAudit, max(as.scheduled[0].due, as.next))
	}
}

// onTimer starts the next due audit, skipping objects that are no longer served.
func (as *audits) onTimer(e env.Env) {
	if e.Congested() && len(as.scheduled) > 0 && e.Now().Sub(as.scheduled[0].due) < maxAuditDeferral {
		as.next = e.Now().Add(recheckDelay)
	}
	for len(as.scheduled) > 0 && max(as.scheduled[0].due, as.next) <= e.Now() {
		l := as.scheduled[0]
		as.scheduled = slices.Delete(as.scheduled, 0, 1)
		if o := as.served.Find(l.key); o == nil || !o.Signed() || as.departure.isLeavingOrGone() {
			continue
		}
		if l.salts == nil {
			l.salts = as.allSalts()
		}
		e.Post(&env.Audit{GUID: l.key.GUID, App: l.key.App, Salts: l.salts, Before: l.failures})
		as.next = e.Now().Add(auditInterval)
	}
	as.arm(e)
}

// repeatIfNeeded schedules another audit unless the result m is conclusive. pub is the object's
// running publication, or nil.
func (as *audits) repeatIfNeeded(e env.Env, m *env.Audited, pub *publication) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	missing := foundMissing(m)
	unanswered := slices.ContainsFunc(m.Salts, func(salt int) bool { return len(m.Roots[salt].Have)+len(m.Roots[salt].Lack) == 0 })
	switch {
	case pub != nil && len(pub.waiters) > 0,
		missing && len(m.Salts) < as.roots: // a pointer was missing, so audit the other keys too
		as.schedule(e, scheduledAudit{key: key}, recheckDelay)
	case missing || unanswered || pub != nil:
		as.schedule(e, scheduledAudit{key: key, failures: min(m.Before+1, maxAuditDoublings)}, env.Jitter(e, auditRetryDelay)<<m.Before)
	}
}

// foundMissing reports whether an audit has found a node that lacks the pointer.
func foundMissing(m *env.Audited) bool {
	return slices.ContainsFunc(m.Roots, func(r env.Surrounding) bool { return len(r.Lack) > 0 })
}

func (as *audits) allSalts() (all []int) {
	for salt := range as.roots {
		all = append(all, salt)
	}
	return all
}
