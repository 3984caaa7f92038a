package wire

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Describe formats m as one line in a stable format, for traces, golden files and the CLI. It omits
// coordinates, which change with every beacon and would clutter every line.
func Describe(m Message) string {
	switch m := m.(type) {
	case *Hello:
		return fmt.Sprintf("hello v%d %q %s", m.Version, m.Network, describeRecord(m.Record))
	case *Beacon:
		return describeBeacon(m)
	case *BeaconAck:
		if m.Alarm {
			return "beacon-ack alarm"
		}
		if m.Refused {
			if m.Full {
				return "beacon-ack refused full" + describeDead(m)
			}
			return "beacon-ack refused" + describeDead(m)
		}
		return "beacon-ack" + describeDead(m)
	case *Ack:
		if m.Busy {
			return "ack busy"
		}
	case *Leave:
		return "leave" + describeRefs(m.Refs)
	case *LeafSet:
		return "leaf-set" + describeWant(m) + describeWhole(m) + describeRefs(m.Refs) + describeDead(m)
	case *Row:
		return fmt.Sprintf("row %d%s%s%s%s", m.Level, describeWant(m), describeWhole(m), describeRefs(m.Refs), describeDead(m))
	case *RecordRequest:
		return "record-request" + describeRefs(m.Refs)
	case *Records:
		return "records" + describeRecords(m.Records)
	case *Multicast:
		return describeMulticast(m)
	case *MulticastAck:
		return describeMulticastAck(m)
	case *Inserted:
		return fmt.Sprintf("inserted reached=%d failed=%d", m.Reached, m.Failed)
	case *Strangers:
		return fmt.Sprintf("strangers %v", time.Duration(m.LeftMs)*time.Millisecond)
	case *Witness:
		return fmt.Sprintf("witness %s/%d hops-left=%d", shortID(m.Hole), m.Digits, m.HopsLeft)
	case *WitnessReply:
		return "witness-reply" + describeRecords(m.Named)
	case *IndirectProbe:
		return "indirect-probe of " + shortID(m.Target)
	case *IndirectAck:
		return "indirect-ack " + m.Finding.Name()
	case *Refresh:
		return describeRefresh(m)
	case *RefreshReply:
		return "refresh-reply" + describeNames("differ", m.Differ) + describeNames("stale", m.Stale)
	case *Listing:
		return describeListing(m)
	case *Wanted:
		return fmt.Sprintf("wanted %s/%s prints=%d", shortID(m.Server), m.Copy.Name(), len(m.Prints)/fingerprintSize)
	case *Deposit:
		s := fmt.Sprintf("deposit %s %s pointers=%d", describeServer(m.Server, m.Ref), m.Copy.Name(), len(m.Laid))
		if len(m.Parts) > 0 {
			s += fmt.Sprintf(" parts=%d", len(m.Parts))
		}
		if m.Ask != 0 {
			s += " asks"
		}
		return s
	case *Offer:
		return fmt.Sprintf("offer %s %s ranges=%d", describeServer(m.Server, m.Ref), m.Copy.Name(), len(m.Ranges))
	case *Receipt:
		return fmt.Sprintf("receipt states=%d pulls=%d", len(m.States), len(m.Pulls))
	case *Slice:
		return fmt.Sprintf("slice %d+%d/%d", m.Offset, len(m.Data), m.Size)
	case *Placed:
		return fmt.Sprintf("placed missing=%d refused=%d", len(m.Missing)/fingerprintSize, len(m.Refused)/fingerprintSize)
	case *Routed:
		return describeRouted(m)
	}
	return m.Kind().String()
}

func describeBeacon(m *Beacon) string {
	text := "beacon " + m.Use.Name()
	if m.Client {
		text += " of a client"
	}
	if len(m.DeadRef) > 0 {
		text += " to a node taken for dead"
	}
	return text
}

func describeServer(record *SignedRecord, ref []byte) string {
	if record == nil {
		return fmt.Sprintf("of %x", ref)
	}
	return describeRecord(record)
}

// maxDescribed is the maximum number of entries that Describe prints for a list of branches or
// servers. Such a list may have thousands of entries.
const maxDescribed = 8

func describeRefresh(m *Refresh) string {
	var b strings.Builder
	b.WriteString("refresh")
	if m.Seq != 0 {
		b.WriteString(" ask")
	}
	for i, branch := range Branches(m.Branches) {
		if i == maxDescribed {
			break
		}
		fmt.Fprintf(&b, " %x/%s=%d", branch.Server[:4], branch.Copy.Name(), branch.Count)
		if branch.Seldom {
			b.WriteString(" seldom")
		}
	}
	b.WriteString(describeMore(len(m.Branches) / BranchSize))
	if len(m.Dead) > 0 {
		b.WriteString(" dead:")
		for _, server := range ServerRefs(m.Dead[:min(len(m.Dead), maxDescribed*refPrefix)]) {
			fmt.Fprintf(&b, " %x", server[:4])
		}
		b.WriteString(describeMore(len(m.Dead) / refPrefix))
	}
	return b.String()
}

func describeNames(what string, packed []byte) string {
	if len(packed) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString(" " + what + ":")
	for _, name := range BranchNames(packed[:min(len(packed), maxDescribed*branchNameSize)]) {
		fmt.Fprintf(&b, " %x/%s", name.Server[:4], name.Copy.Name())
	}
	return b.String() + describeMore(len(packed)/branchNameSize)
}

func describeMore(n int) string {
	if n <= maxDescribed {
		return ""
	}
	return fmt.Sprintf(" and %d more", n-maxDescribed)
}

func describeListing(m *Listing) string {
	line := fmt.Sprintf("listing %s/%s prints=%d", shortID(m.Server), m.Copy.Name(), len(m.Prints)/fingerprintSize)
	if m.Low > 0 || m.High < math.MaxUint64 {
		line += fmt.Sprintf(" from=%016x to=%016x", m.Low, m.High)
	}
	return line
}

func describeMulticast(m *Multicast) string {
	what := "how far"
	switch {
	case m.Insertion != nil:
		what = "insertion of " + describeRecord(m.Insertion.Record)
	case m.Announcement != nil:
		what = "announcement"
	case m.Question != nil:
		what = "question"
	}
	if m.Pinned {
		what += " pinned"
	}
	if len(m.Gone) > 0 {
		what += " gone=" + shortIDs(m.Gone)
	}
	return fmt.Sprintf("multicast %s/%d level %d: %s", shortID(m.Prefix), m.Digits, m.Level, what)
}

func describeMulticastAck(m *MulticastAck) string {
	switch {
	case !m.Done:
		return "multicast-ack"
	case m.Alone:
		return "multicast-ack done alone"
	}
	line := fmt.Sprintf("multicast-ack done reached=%d handled=%d failed=%d", m.Reached, m.Handled, m.Failed)
	if len(m.Answers) > 0 {
		line += fmt.Sprintf(" answers=%q", m.Answers)
	}
	for _, u := range m.Unanswered {
		line += fmt.Sprintf(" without=%s/%d", shortID(u.Prefix), u.Digits)
	}
	return line
}

func describeRouted(m *Routed) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s", m.BodyKind.Name(), shortID(m.Key))
	if m.Reply {
		b.WriteString(" reply")
	}
	if m.Refusal != Refusal_REFUSAL_NONE {
		fmt.Fprintf(&b, " refused:%s", m.Refusal.Name())
	}
	if m.Exact {
		b.WriteString(" exact")
	}
	if m.Follow {
		b.WriteString(" follow")
	}
	if len(m.Path) > 0 {
		b.WriteString(" path=" + shortIDs(m.Path))
	}
	if len(m.Excluded) > 0 {
		b.WriteString(" without=" + shortIDs(m.Excluded))
	}
	if m.WithinUs > 0 {
		fmt.Fprintf(&b, " within=%v", m.Within())
	}
	if m.AwaitedMs > 0 {
		fmt.Fprintf(&b, " awaited=%dms", m.AwaitedMs)
	}
	return b.String()
}

// Name returns the short name of the body kind, as used in traces, metrics and API responses.
func (k BodyKind) Name() string { return enumName(k.String(), "BODY_") }

// Name returns the short name of the refusal code, as used in traces and errors.
func (r Refusal) Name() string { return enumName(r.String(), "REFUSAL_") }

// Name returns the short name of the routing rule, as used in traces and route explanations.
func (r Rule) Name() string { return enumName(r.String(), "RULE_") }

// Name returns the short name of the indirect probe's result, as used in traces.
func (f Finding) Name() string { return enumName(f.String(), "FINDING_") }

// Name returns the short name of the kind of pointer copy, such as "path" or "backup", as used in
// traces.
func (c Copy) Name() string { return enumName(c.String(), "COPY_") }

// Name returns the short name of the link use, as used in traces and API responses.
func (u Use) Name() string { return enumName(u.String(), "USE_") }

func enumName(s, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(s, prefix)), "_", "-")
}

func describeWhole(m interface{ Whole() bool }) string {
	if m.Whole() {
		return ""
	}
	return " unchanged"
}

func describeDead(m interface{ GetDeadRefs() []byte }) string {
	if len(m.GetDeadRefs()) == 0 {
		return ""
	}
	return " dead:" + describeRefs(m.GetDeadRefs())
}

func describeWant(m interface{ GetWantReply() bool }) string {
	if m.GetWantReply() {
		return " ask"
	}
	return ""
}

func describeRefs(packed []byte) string {
	var b strings.Builder
	for _, r := range Refs(packed) {
		fmt.Fprintf(&b, " %x", r.Prefix[:4])
	}
	return b.String()
}

func describeRecords(records []*SignedRecord) string {
	var b strings.Builder
	for _, r := range records {
		b.WriteString(" " + describeRecord(r))
	}
	return b.String()
}

func describeRecord(r *SignedRecord) string {
	node, err := r.Node()
	if err != nil {
		return "?"
	}
	return fmt.Sprintf("%s/%d.%d", node.ID().Short(), node.Generation, node.Version)
}

func shortID(b []byte) string {
	id, err := idspace.FromBytes(b)
	if err != nil {
		return "?"
	}
	return id.Short()
}

func shortIDs(packed []byte) string {
	var names []string
	for _, id := range IDs(packed) {
		names = append(names, id.Short())
	}
	return strings.Join(names, ",")
}
