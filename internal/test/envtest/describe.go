package envtest

import (
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func (e *Env) describeLocal(m env.Local) string {
	switch m := m.(type) {
	case *env.Probe:
		return "probe " + e.Of(m.Peer)
	case *env.LocateRequest:
		return fmt.Sprintf("locate %d %s/%s limit=%d first=%v message=%v", m.Call, e.Of(m.GUID), m.App, m.Limit, m.Goal == env.GoalFirst, m.ForMessage)
	case *env.Located:
		return fmt.Sprintf("located %d %v%s%s%s", m.Call, m.Status, e.replicas(m.Replicas), e.silent(m.Silent), e.ways(m.Ways))
	case *env.Audit:
		s := fmt.Sprintf("audit %s/%s %v", e.Of(m.GUID), m.App, m.Salts)
		if m.Sample {
			s += " sample"
		}
		return s
	case *env.Audited:
		s := fmt.Sprintf("audited %s/%s", e.Of(m.GUID), m.App)
		for salt, r := range m.Roots {
			s += fmt.Sprintf(" #%d have=%s lack=%s", salt, e.List(r.Have), e.List(r.Lack))
			if m.Sample {
				s += fmt.Sprintf(" digits=%d", r.Digits)
			}
		}
		return s
	case *env.Settle:
		return "settle by " + e.List(m.By)
	case *env.Withdrawn:
		return "withdrawn"
	case *env.Up:
		return "up " + e.Of(m.Peer)
	case *env.Suspect:
		return "suspect " + e.Of(m.Peer)
	case *env.Down:
		return fmt.Sprintf("down %s %v", e.Of(m.Peer), m.Why.State())
	case *env.Missed:
		return "missed " + e.Of(m.Peer)
	case *env.Unheard:
		return "unheard " + e.Of(m.Peer)
	case *env.Ranked:
		return "ranked " + e.Of(m.Peer)
	case *env.Heard:
		return fmt.Sprintf("heard %s %v", e.Of(m.Peer), m.RTT)
	case *env.BackpointerAdded:
		return "pointed " + e.Of(m.Peer)
	case *env.Use:
		if m.Unlinked {
			return "unlinked " + e.Of(m.Peer)
		}
		return fmt.Sprintf("use %s %s protect=%v", e.Of(m.Peer), m.Use.Name(), m.Protect)
	case *env.Verdict:
		return fmt.Sprintf("verdict %s alive=%v refused=%v rtt=%v", e.Of(m.Peer), m.Alive, m.Refused, m.RTT)
	case *env.Changed:
		return fmt.Sprintf("changed added=%s removed=%s dead=%s", e.List(m.Added), e.List(m.Removed), e.List(m.Dead))
	}
	return e.describeInsertion(m)
}

// describeInsertion formats the local messages about joining and leaving nodes.
func (e *Env) describeInsertion(m env.Local) string {
	switch m := m.(type) {
	case *env.Insert:
		return fmt.Sprintf("insert %s/%d holes=%x", e.Of(m.Node), m.Digits, m.Insertion.Holes)
	case *env.Inserted:
		return fmt.Sprintf("inserted %s reached=%d failed=%d", e.Of(m.Node), m.Reached, m.Failed)
	case *env.Inserting:
		return fmt.Sprintf("inserting #%d", m.Spread)
	case *env.InsertingDone:
		return fmt.Sprintf("inserting-done #%d failed=%v", m.Spread, m.Failed)
	case *env.HoleCandidate:
		return "named " + wire.Describe(&wire.Records{Records: []*wire.SignedRecord{m.Record}})
	case *env.HoleCandidateResult:
		return fmt.Sprintf("judged %s alive=%v", e.Of(m.Peer), m.Alive)
	case *env.Witnessed:
		return "witnessed"
	case *env.Stalled:
		return fmt.Sprintf("stalled for %v", m.For)
	case *env.Unpinned:
		return "unpinned " + e.Of(m.Node)
	case *env.HandOver:
		return "hand-over to " + e.Of(m.To)
	case *env.HandedOver:
		return "handed-over to " + e.Of(m.To)
	case *env.LeaveAcked:
		return "released " + e.Of(m.Peer)
	}
	return fmt.Sprintf("%T", m)
}

func (e *Env) describeDelivery(d env.Delivery) string {
	switch d := d.(type) {
	case *env.Found:
		return fmt.Sprintf("found %d%s", d.Call, e.replicas(d.Replicas))
	case *env.Outcome:
		return e.describeOutcome(d)
	case *env.Upcall:
		if d.Merge != nil {
			return fmt.Sprintf("upcall #%d %s merge %.40q", d.Ticket, d.App, d.Merge)
		}
		s := fmt.Sprintf("upcall #%d %s %q from=%s key=%s", d.Ticket, d.App, d.Payload, e.Of(d.From), e.Of(d.Key))
		if !d.GUID.IsZero() {
			s += " guid=" + e.Of(d.GUID)
		}
		if d.Origin != nil {
			s += " signed"
		}
		return s
	}
	return fmt.Sprintf("%T", d)
}

func (e *Env) silent(s env.Silent) string {
	if s.Server.IsZero() {
		return ""
	}
	return fmt.Sprintf(" silent=%s for=%v", e.Of(s.Server), s.For)
}

func (e *Env) describeOutcome(o *env.Outcome) string {
	var b strings.Builder
	fmt.Fprintf(&b, "outcome %d %v", o.Call, o.Status)
	if len(o.Missing) > 0 {
		fmt.Fprintf(&b, " missing=%d", len(o.Missing))
	}
	if len(o.Superseded) > 0 {
		fmt.Fprintf(&b, " overtaken=%d", len(o.Superseded))
	}
	if len(o.Placed) > 0 {
		b.WriteString(" placed=" + e.List(o.Placed))
	}
	b.WriteString(e.replicas(o.Replicas))
	if !o.Replica.Server.IsZero() {
		b.WriteString(" replica=" + e.Of(o.Replica.Server))
	}
	if len(o.Path) > 0 {
		fmt.Fprintf(&b, " path=%s rtt=%v", e.List(o.Path), o.RTT)
	}
	if o.Spread != (env.Spread{}) {
		fmt.Fprintf(&b, " reached=%d handled=%d failed=%d", o.Spread.Reached, o.Spread.Handled, o.Spread.Failed)
	}
	if len(o.Answers) > 0 {
		fmt.Fprintf(&b, " answers=%q", o.Answers)
	}
	for _, u := range o.Unanswered {
		fmt.Fprintf(&b, " without=%s/%d: %s", e.Of(wire.ID(u.Prefix)), u.Digits, u.Why)
	}
	b.WriteString(e.silent(o.Silent))
	if o.Reply != nil {
		fmt.Fprintf(&b, " reply=%q", o.Reply)
	}
	if o.Error != "" {
		fmt.Fprintf(&b, " error=%q", o.Error)
	}
	if o.RetryAfter > 0 {
		fmt.Fprintf(&b, " again=%v", o.RetryAfter)
	}
	if o.PeerBusy {
		b.WriteString(" by-peer")
	}
	for _, r := range o.Refused {
		fmt.Fprintf(&b, " [%s: %v, again=%v]", e.Of(r.By), r.Limit, r.RetryAfter)
	}
	return b.String() + e.ways(o.Ways)
}

func (e *Env) replicas(all []env.Replica) string {
	var b strings.Builder
	for _, r := range all {
		how := "~"
		if r.Measured {
			how = "="
		}
		fmt.Fprintf(&b, " %s%s%v", e.Of(r.Server), how, r.RTT)
	}
	return b.String()
}

func (e *Env) ways(all []env.Way) string {
	var b strings.Builder
	for salt, way := range all {
		fmt.Fprintf(&b, " [%d:", salt)
		for _, h := range way.Hops {
			fmt.Fprintf(&b, " %s %s %d", e.Of(wire.ID(h.Node)), h.Rule.Name(), h.Pointers)
		}
		b.WriteString("]")
	}
	return b.String()
}

func (e *Env) describeEvent(ev env.Event) string {
	switch ev := ev.(type) {
	case *env.Stored:
		return fmt.Sprintf("stored %s at %s", e.Of(ev.GUID), e.Of(ev.Server))
	case *env.RunsChanged:
		return "runs changed"
	case *env.RepublishLag:
		return fmt.Sprintf("behind by %v of %v with %d objects", ev.Late, ev.Spare, ev.Served)
	case *env.Routers:
		return fmt.Sprintf("client of %d", len(ev.IDs))
	case *env.Removed:
		return fmt.Sprintf("removed %s at %s: %s", e.Of(ev.GUID), e.Of(ev.Server), ev.Why)
	case *env.Dropped:
		return fmt.Sprintf("dropped from %s: %s", e.Of(ev.Peer), ev.Why)
	case *env.LinkUsed:
		return fmt.Sprintf("link %s mine=%s theirs=%s protect=%v", e.Of(ev.Peer), ev.Mine.Name(), ev.Theirs.Name(), ev.Protect)
	case *env.NeighborChanged:
		return fmt.Sprintf("neighbor %s %v", e.Of(ev.Peer), ev.State)
	case *env.Measured:
		return fmt.Sprintf("measured %s %v", e.Of(ev.Peer), ev.RTT)
	case *env.Forwarded:
		return fmt.Sprintf("forwarded %d to %s by %s reply=%v resent=%v", ev.Call, e.Of(ev.To), ev.Rule.Name(), ev.Reply, ev.Resent)
	case *env.Arrived:
		return fmt.Sprintf("arrived %d after %d hops by %s", ev.Call, ev.Hops, ev.Rule.Name())
	}
	return fmt.Sprintf("%T", ev)
}
