package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The names of the oracles, which check invariants with a global view of all nodes. A finding that
// the overlay can repair becomes a violation only if it persists for graceTime.
const (
	oneRoot     = "one_root"         // a node is wrong about whether it is the root of a key
	falseHole   = "false_hole"       // a slot is empty though a node for it exists
	ring        = "ring"             // a leaf set lacks a ring neighbor, or has a dead node
	locatable   = "locatable"        // a node's paths to the roots of an object have no live pointer
	placement   = "placement"        // a root lacks an object of a run
	wrongAbsent = "wrong_absent"     // an object with a live server was reported absent
	outlived    = "outlived_pointer" // a pointer is kept for too long
	shrink      = "distance_shrinks" // a request went to a node that is no closer to its key
	bounded     = "bounded_state"    // a node exceeds a resource limit
	historic    = "history"          // a lookup result was never valid during the lookup
)

var oracles = [...]string{oneRoot, falseHole, ring, locatable, placement, wrongAbsent, outlived, shrink, bounded, historic}

const (
	auditInterval = 5 * time.Second
	// auditKeys, auditObjects and auditNodes are how many keys, objects and nodes each audit checks.
	auditKeys, auditObjects, auditNodes = 16, 40, 1000
	// textsPerOracle is how many violations of each oracle are described in full.
	textsPerOracle = 3
	// maxTimers is far more than the links, objects and requests of a scenario need.
	maxTimers = 20_000
	// lastEvents is the number of recent events kept to explain a violation, and shownEvents the
	// number printed with it.
	lastEvents, shownEvents = 4096, 8
)

// finding identifies an inconsistency, so that successive audits can track its age.
type finding struct {
	oracle string
	host   int // number of the host with the inconsistency
	about  idspace.ID
}

// auditor runs the oracles. It counts all violations and describes the first few of each oracle.
type auditor struct {
	run    *run
	keys   []idspace.ID
	counts map[string]int
	texts  []string
	// since maps each finding of the previous audit to the time when it first appeared. now collects
	// the same for the current audit.
	since, now map[finding]mono.Time
	last       []loggedEvent // the last events, in a ring buffer
	next       int
	strict     bool // count every finding as a violation, without a grace period
}

type loggedEvent struct {
	at   mono.Time
	host *world.Host
	what env.Event
}

func newAuditor(r *run) *auditor {
	a := &auditor{run: r, counts: make(map[string]int), since: make(map[finding]mono.Time)}
	for _, o := range oracles {
		a.counts[o] = 0
	}
	for i := range auditKeys {
		a.keys = append(a.keys, idspace.Hash(fmt.Appendf(nil, "audit %d %d", r.cfg.Seed, i)))
	}
	return a
}

// begin runs one audit, and reschedules itself until the measurement phase ends.
func (a *auditor) begin() {
	a.now = make(map[finding]mono.Time)
	nodes := a.sample()
	for _, m := range nodes {
		a.roots(m)
		a.holes(m)
		a.leaves(m)
		a.pointers(m)
		a.bounds(m)
	}
	a.objects(nodes)
	a.placements()
	a.run.litter.update(a.run)
	a.since = a.now
	if a.run.loading {
		a.run.world.After(auditInterval, a.begin)
	}
}

// sample returns the nodes to audit: all members or, in a large overlay, a varying subset.
func (a *auditor) sample() []*member {
	active := a.run.people.active
	if len(active) <= auditNodes {
		return slices.Clone(active)
	}
	step := len(active) / auditNodes
	var some []*member
	for i := int(a.run.world.Events() % uint64(step)); i < len(active); i += step {
		some = append(some, active[i])
	}
	return some
}

// found records a finding, and counts it as a violation unless forgiven tolerates it. Findings
// during a partition are ignored.
func (a *auditor) found(f finding, w involved, detail string) {
	if a.run.parted {
		return
	}
	now := a.run.world.Now()
	first, known := a.since[f]
	if !known {
		first = now
	}
	a.now[f] = first
	if !a.forgiven(w, now.Sub(first)) {
		a.violation(f, detail)
	}
}

// violation counts a violation and describes the first few of each oracle.
func (a *auditor) violation(f finding, detail string) {
	a.counts[f.oracle]++
	if a.counts[f.oracle] > textsPerOracle {
		return
	}
	var b strings.Builder
	at := a.run.world.Now().Sub(a.run.began)
	fmt.Fprintf(&b, "%v %s at %v: %s", at, f.oracle, a.run.world.Hosts()[f.host], detail)
	for _, line := range a.recent(f) {
		b.WriteString("\n    " + line)
	}
	fmt.Fprintf(&b, "\n    again with: %s", a.run.cfg.Command)
	a.texts = append(a.texts, b.String())
}

// recent returns the latest events at the finding's host and at the node that it concerns.
func (a *auditor) recent(f finding) (lines []string) {
	for i := range a.last {
		h := a.last[(a.next-1-i+2*len(a.last))%len(a.last)]
		if h.host == nil || (h.host.Number() != f.host && h.host.ID() != f.about) {
			continue
		}
		name := strings.TrimPrefix(fmt.Sprintf("%T", h.what), "*env.")
		lines = append(lines, fmt.Sprintf("%v %v %s %s", h.at.Sub(a.run.began), h.host, name, describe(h.what)))
		if len(lines) == shownEvents {
			break
		}
	}
	slices.Reverse(lines)
	return lines
}

func describe(ev env.Event) string {
	switch ev := ev.(type) {
	case *env.NeighborChanged:
		return ev.Peer.Short() + " " + ev.State.String()
	case *env.Forwarded:
		return fmt.Sprintf("%s %s to %s by %s", ev.Kind.Name(), ev.Key.Short(), ev.To.Short(), ev.Rule.Name())
	case *env.Arrived:
		return fmt.Sprintf("%s %s by %s", ev.Kind.Name(), ev.Key.Short(), ev.Rule.Name())
	case *env.Dropped:
		return ev.Why
	case *env.Stored:
		return ev.GUID.Short() + " of " + ev.Server.Short()
	case *env.Removed:
		return ev.GUID.Short() + " of " + ev.Server.Short() + " " + ev.Why
	}
	return ""
}

// event adds an event to the ring buffer, and checks that a forwarded request gets closer to its
// key.
func (a *auditor) event(h *world.Host, ev env.Event) {
	switch ev := ev.(type) {
	case *env.Measured, *env.LinkUsed:
		return // too frequent, and of little diagnostic value
	case *env.Forwarded:
		if !ev.Reply && ev.Rule != wire.Rule_RULE_NONE && ev.Rule != wire.Rule_RULE_RELAY && ev.Rule != wire.Rule_RULE_FOLLOW && !idspace.Hex.Closer(ev.To, h.ID(), ev.Key) {
			a.violation(finding{shrink, h.Number(), ev.To}, fmt.Sprintf("%s for %s goes to %s, which is no closer",
				ev.Kind.Name(), ev.Key.Short(), ev.To.Short()))
		}
	}
	if len(a.last) < lastEvents {
		a.last = append(a.last, loggedEvent{})
	}
	a.next %= lastEvents
	a.last[a.next] = loggedEvent{a.run.world.Now(), h, ev}
	a.next++
}

// absent records a violation for a lookup that reported a served object as absent.
func (a *auditor) absent(s *search) {
	a.violation(finding{wrongAbsent, s.from.host.Number(), s.object.guid},
		fmt.Sprintf("%s is called absent, %d servers are up", s.object.guid.Short(), len(s.object.living())))
}
