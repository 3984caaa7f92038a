package wire

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Body is a message that can be carried in the body field of a Routed envelope.
type Body interface {
	proto.Message
	check() error
}

// Pack encodes a body. It panics if encoding fails, which is a programming error: the caller must
// have checked that all strings are valid UTF-8.
func Pack(b Body) []byte {
	packed, err := proto.Marshal(b)
	if err != nil {
		panic(fmt.Sprintf("wire: packing %T: %v", b, err))
	}
	return packed
}

// Unpack decodes and validates a body received from a peer. The fields of a decoded AppMessage may
// alias packed.
func Unpack[B Body](packed []byte, into B) (B, error) {
	if err := unmarshal(packed, into); err != nil {
		return into, fmt.Errorf("%T: %w", into, err)
	}
	if s, ok := Body(into).(shortened); ok {
		s.restore()
	}
	return into, into.check()
}

func (*PublishReply) check() error { return nil }

func (m *SelfProbe) check() error { return checkRecord(m.Record) }
func (m *SelfProbeReply) check() error {
	return errors.Join(checkRecords(m.Leaves), checkRecords(m.Rows))
}

func (m *Join) check() error { return errors.Join(checkRecord(m.Record), checkLoans(m.Lent)) }

func (m *JoinReply) check() error { return errors.Join(checkRecords(m.Records), checkLoans(m.Lent)) }

func checkLoans(loans []*Loan) error {
	for _, l := range loans {
		if err := errors.Join(checkRecord(l.GetLender()), checkRefs(l.GetRefs())); err != nil {
			return err
		}
	}
	return nil
}

func (m *Publish) check() error {
	return errors.Join(checkSalt(m.Salt, m.Roots), checkRecord(m.Pointer), checkRecord(m.Server), checkPulse(m.Pulse))
}

func (m *Locate) check() error {
	return errors.Join(
		checkOptionalID("after", m.After),
		checkID("guid", m.Guid), checkLen("app", len(m.App), MaxApp), checkLen("zone", len(m.Zone), MaxZone), checkCoord(m.Coord),
		checkPacked("known replicas", m.Known, fingerprintSize, MaxFound), checkPacked("known nodes", m.Omit, fingerprintSize, MaxFound),
	)
}

func (m *LocateReply) check() error {
	if n := len(m.Replicas) + len(m.Confirmed); n > MaxFound {
		return fmt.Errorf("%d replicas and confirmations, at most %d allowed", n, MaxFound)
	}
	for _, c := range m.Confirmed {
		if c.GetIndex() >= MaxFound {
			return fmt.Errorf("confirmation of replica %d, want less than %d", c.GetIndex(), MaxFound)
		}
	}
	for _, r := range m.Replicas {
		if err := errors.Join(r.checkRecords(), checkCoord(r.GetCoord()), checkRelays(r.GetDoors()), checkProof(r.GetProof(), r.GetUnder())); err != nil {
			return err
		}
	}
	if len(m.Nearest) > MaxNearest {
		return fmt.Errorf("%d nearest nodes, at most %d allowed", len(m.Nearest), MaxNearest)
	}
	return cmp.Or(checkRecords(m.Nearest), checkOptionalRecord(m.Testimony), checkOptionalID("unresponsive server", m.Silent))
}

func (r *FoundReplica) checkRecords() error {
	if r.GetName() != 0 && r.Pointer == nil {
		return checkOptionalRecord(r.Server)
	}
	return errors.Join(checkRecord(r.GetPointer()), checkRecord(r.GetServer()))
}

// restore gives a sealed message the application that its sender has left out.
func (m *AppMessage) restore() { m.App = cmp.Or(m.SealedApp, m.App) }

func (m *AppMessage) check() error {
	if len(m.Sealed) > 0 && (len(m.Payload) > 0 || len(m.Prefix) > 0 || m.Origin != nil || m.Id != 0 || m.Race != 0) {
		return errors.New("sealed message with fields that its box does not cover")
	}
	return errors.Join(
		checkOptionalRecord(m.Origin), checkOptionalID("guid", m.Guid),
		checkLen("app", len(m.App), MaxApp), checkLen("payload", len(m.Payload), MaxPayload), checkIDs("via", m.Via, MaxHops),
		checkSpan(m.Span), checkIDs("prefix", m.Prefix, 1),
	)
}

func checkSpan(span []byte) error {
	if len(span) != 0 && len(span) != SpanSize {
		return fmt.Errorf("span of %d bytes, want %d", len(span), SpanSize)
	}
	return nil
}

func (m *AppReply) check() error {
	return errors.Join(checkLen("reply", len(m.Payload), MaxPayload), checkLen("error", len(m.Error), MaxError))
}

func (m *ValueRequest) check() error {
	return errors.Join(checkLen("key", len(m.Key), MaxValueKey), checkPage(m.Value, m.Page))
}

func (m *ValueReply) check() error { return checkPage(m.Value, m.Page) }

// checkPage validates a value, or a part of one if p is not nil.
func checkPage(value []byte, p *ValuePage) error {
	if p != nil && (p.Size > MaxMergedValue || p.Offset >= p.Size || len(value) > int(p.Size-p.Offset)) {
		return fmt.Errorf("%d bytes at offset %d of a value of %d bytes", len(value), p.Offset, p.Size)
	}
	return checkLen("value", len(value), MaxValuePage)
}

func (*GuestReply) check() error { return nil }

func (m *GatherRequest) check() error {
	if m.Digits > 8*idspace.Size {
		return fmt.Errorf("prefix of %d digits", m.Digits)
	}
	return errors.Join(checkID("prefix", m.Prefix), checkLen("app", len(m.App), MaxApp), checkLen("payload", len(m.Payload), MaxPayload))
}

func (m *GatherReply) check() error {
	return errors.Join(checkLen("answer", len(m.Answer), MaxPayload), checkUnanswered(m.Unanswered))
}

func (m *RegisterRequest) check() error {
	return errors.Join(checkLen("name", len(m.Name), MaxValueKey), checkBallot(m.Ballot), checkBallot(m.Next), checkRegister(m.State),
		checkIDs("members", m.Members, 3*MaxMembers))
}

func (m *RegisterReply) check() error {
	if m.Record == nil {
		return errors.New("no record")
	}
	return m.Record.check()
}

func (m *RegisterRecord) check() error {
	return errors.Join(checkBallot(m.Promised), checkBallot(m.Accepted), checkRegister(m.State),
		checkIDs("members", m.Members, 3*MaxMembers))
}

func checkBallot(b *Ballot) error {
	if b == nil {
		return nil
	}
	return checkID("ballot", b.By)
}

// checkRegister validates the state of a register. A nil state is valid.
func checkRegister(m *RegisterState) error {
	if m == nil {
		return nil
	}
	err := errors.Join(checkLen("value", len(m.Value), MaxRegister), checkIDs("members", m.Members, MaxMembers), checkIDs("next members", m.Next, MaxMembers))
	if len(m.Members) == 0 || len(m.Recent) > MaxRecent {
		err = errors.Join(err, fmt.Errorf("%d members, %d recent updates", len(m.Members)/idspace.Size, len(m.Recent)))
	}
	return err
}

func (m *MergedValue) check() error {
	return errors.Join(checkLen("app", len(m.App), MaxApp), checkLen("value", len(m.Value), MaxMergedValue))
}

func (m *ServersRequest) check() error {
	return errors.Join(checkID("guid", m.Guid), checkLen("app", len(m.App), MaxApp))
}

func (m *ServersReply) check() error {
	return errors.Join(checkIDs("members", m.Members, MaxServers), checkIDs("clients", m.Clients, MaxServers), checkIDs("unresponsive servers", m.Silent, MaxServers))
}

func (m *ServersMessage) check() error {
	if len(m.Recent) > MaxServers {
		return fmt.Errorf("%d recent messages", len(m.Recent))
	}
	return errors.Join(checkID("guid", m.Guid), checkLen("app", len(m.App), MaxApp), checkLen("payload", len(m.Payload), MaxPayload),
		checkSet("settled", m.Settled))
}

func (m *ServersHeader) check() error {
	return errors.Join(checkSet("seq", []uint64{m.Seq, 1}), checkSet("running", m.Running), checkSet("held", m.Held), checkSet("unknown", m.Unknown))
}

func (m *ServersGossip) check() error {
	if m.Relayed != nil {
		return nil
	}
	err := errors.Join(checkID("guid", m.Guid), checkLen("app", len(m.App), MaxApp), checkSet("has", m.Has), checkSet("settled", m.Settled))
	if m.Sender != nil {
		err = errors.Join(err, checkID("sender", m.Sender))
	}
	if len(m.More) > MaxDigests {
		return fmt.Errorf("%d digests", len(m.More))
	}
	for _, d := range m.More {
		err = errors.Join(err, checkID("guid", d.Guid), checkLen("app", len(d.App), MaxApp), checkID("sender", d.Sender), checkSet("has", d.Has))
	}
	return err
}

// checkSet checks a set of sequence numbers. No sum of its elements overflows.
func checkSet(what string, deltas []uint64) error {
	const maxRuns, maxDelta = 64, 1 << 56
	if len(deltas)%2 != 0 || len(deltas) > 2*maxRuns || slices.ContainsFunc(deltas, func(d uint64) bool { return d > maxDelta }) {
		return fmt.Errorf("%s is not a set of at most %d runs", what, maxRuns)
	}
	return nil
}

func (m *ServersAnswer) check() error {
	if n := len(m.Handled) | len(m.Failed); n%refPrefix != 0 {
		return fmt.Errorf("references of %d and %d bytes", len(m.Handled), len(m.Failed))
	}
	for _, w := range m.MoreWants {
		if err := checkSet("wants", w.Wants); err != nil {
			return err
		}
	}
	return errors.Join(checkIDs("lacking", m.Lacking, MaxPayload/idspace.Size), checkSet("wants", m.Wants))
}
