package wire

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func checkID(what string, b []byte) error {
	if len(b) != idspace.Size {
		return fmt.Errorf("%s of %d bytes, want %d", what, len(b), idspace.Size)
	}
	return nil
}

func checkOptionalID(what string, b []byte) error {
	if len(b) == 0 {
		return nil
	}
	return checkID(what, b)
}

func checkIDs(what string, packed []byte, limit int) error {
	if len(packed)%idspace.Size != 0 || len(packed) > limit*idspace.Size {
		return fmt.Errorf("%s of %d bytes: want at most %d identifiers", what, len(packed), limit)
	}
	return nil
}

func checkRefs(packed []byte) error { return checkPacked("references", packed, RefSize, MaxRefs) }

func checkDead(packed []byte) error { return checkPacked("dead references", packed, RefSize, MaxDead) }

func checkLen(what string, n, limit int) error {
	if n > limit {
		return fmt.Errorf("%s of %d bytes, at most %d allowed", what, n, limit)
	}
	return nil
}

func checkOptionalRecord(r *SignedRecord) error {
	if r == nil {
		return nil
	}
	return checkRecord(r)
}

func checkRecord(r *SignedRecord) error {
	if r == nil {
		return errors.New("no signed record")
	}
	return errors.Join(
		checkLen("public key", len(r.PublicKey), MaxKey),
		checkLen("record", r.Size(), MaxRecord),
	)
}

// checkCounts limits the number of elements in the repeated fields of an encoded message before it
// is decoded. An empty element takes two bytes on the wire but about a hundred in memory, so a peer
// could otherwise cause large allocations.
func checkCounts(packed []byte, into proto.Message) error {
	switch into.(type) {
	case *Records:
		return checkCount("records", packed, 1, MaxRecords)
	case *SelfProbeReply:
		return errors.Join(checkCount("leaves", packed, 1, MaxRecords), checkCount("rows", packed, 2, MaxRecords))
	case *MulticastAck:
		return errors.Join(checkCount("answers", packed, 7, MaxAnswers), checkCount("unanswered subtrees", packed, 8, MaxUnanswered))
	case *Join:
		return checkCount("table rows", packed, 2, MaxHops)
	case *WitnessReply:
		return checkCount("candidates", packed, 3, MaxNamed)
	case *JoinReply:
		return errors.Join(checkCount("records", packed, 1, MaxRecords), checkCount("table rows", packed, 2, MaxHops))
	case *LocateReply:
		return errors.Join(checkCount("replicas", packed, 1, MaxFound), checkCount("confirmations", packed, 8, MaxFound))
	case *Routed:
		return checkCount("notes", packed, 12, MaxNotes)
	case *Deposit:
		return errors.Join(checkCount("pointers", packed, 4, MaxLaid), checkCount("parts", packed, 5, MaxParts))
	case *Offer:
		return checkCount("ranges", packed, 4, MaxOffered)
	case *Receipt:
		return errors.Join(checkCount("states", packed, 1, MaxOffered), checkCount("pulls", packed, 2, MaxOffered))
	case *BatchPart:
		return checkCount("lists", packed, 2, MaxRoots)
	case *MergedValue:
		return checkCount("clocks", packed, 3, MaxClocks)
	case *GatherReply:
		return checkCount("unanswered subtrees", packed, 5, MaxUnanswered)
	case *GuestReply:
		return checkCount("guests", packed, 2, MaxGuests)
	case *StoreList:
		return checkCount("stores", packed, 1, MaxStores)
	case *NodeRecord:
		return checkCount("addresses", packed, 3, MaxAddrs)
	}
	return nil
}

func checkCount(what string, packed []byte, field protowire.Number, limit int) error {
	count := 0
	for len(packed) > 0 {
		number, _, n := protowire.ConsumeField(packed)
		if n < 0 {
			return nil // malformed input: proto.Unmarshal reports the error
		}
		if number == field {
			count++
		}
		packed = packed[n:]
	}
	if count > limit {
		return fmt.Errorf("%d %s, at most %d allowed", count, what, limit)
	}
	return nil
}

func checkUse(u Use) error {
	if u < Use_USE_NONE || u > Use_USE_LEAF {
		return fmt.Errorf("use %d: %w", u, ErrUnknown)
	}
	return nil
}

func (m *Hello) check() error {
	return cmp.Or(checkLen("network", len(m.Network), MaxNetwork), checkOptionalRecord(m.Record))
}

func (m *Beacon) check() error {
	if n := len(m.DeadRef); n != 0 && n != RefSize {
		return fmt.Errorf("reference of %d bytes", n)
	}
	return errors.Join(checkUse(m.Use), checkCoord(m.Coord))
}
func (m *BeaconAck) check() error {
	return errors.Join(checkCoord(m.Coord), checkDead(m.DeadRefs), checkAttributes(m.Attributes))
}
func (*Unlink) check() error  { return nil }
func (m *Leave) check() error { return checkRefs(m.Refs) }
func (m *LeafSet) check() error {
	if m.Up > MaxRefs+1 || m.Down > MaxRefs+1 {
		return fmt.Errorf("span of %d and %d nodes", m.Up, m.Down)
	}
	if n := len(m.HubRef); n != 0 && n != RefSize {
		return fmt.Errorf("hub reference of %d bytes", n)
	}
	return errors.Join(checkRefs(m.Refs), checkCoords(m.Coords, len(m.Refs)/RefSize), checkDead(m.DeadRefs))
}
func (m *RecordRequest) check() error { return checkRefs(m.Refs) }

func (m *Ack) check() error {
	if len(m.Earlier) > MaxEarlier {
		return fmt.Errorf("%d earlier envelopes, at most %d allowed", len(m.Earlier), MaxEarlier)
	}
	return nil
}

func (m *Row) check() error {
	if m.Level >= 8*idspace.Size {
		return fmt.Errorf("level %d", m.Level)
	}
	return errors.Join(checkRefs(m.Refs), checkCoords(m.Coords, len(m.Refs)/RefSize), checkDead(m.DeadRefs))
}

func (m *Multicast) check() error {
	err := errors.Join(checkID("prefix", m.Prefix), checkIDs("dead nodes", m.Gone, MaxGone), checkRelay(m.RelayTo, m.RelayedFrom))
	switch {
	case m.Digits > 8*idspace.Size || m.Level > 8*idspace.Size:
		return fmt.Errorf("prefix of %d digits, level %d", m.Digits, m.Level)
	case m.hasSeveralPayloads():
		return errors.New("multicast with more than one payload")
	case m.Insertion != nil:
		return errors.Join(err, checkInsertion(m.Insertion))
	case m.appPayload() != nil:
		return errors.Join(err, checkAnnouncement(m.appPayload()))
	}
	return err
}

func checkRelay(to, from []byte) error {
	return errors.Join(checkIDs("relay target", to, 1), checkIDs("relayed sender", from, 1))
}

func (m *Multicast) hasSeveralPayloads() bool {
	if m.Insertion != nil {
		return m.appPayload() != nil
	}
	return m.Announcement != nil && m.Question != nil
}

func (m *Multicast) appPayload() *Announcement { return cmp.Or(m.Announcement, m.Question) }

func checkInsertion(m *Insertion) error {
	return errors.Join(checkRecord(m.Record), checkLen("holes", len(m.Holes), maxHoles))
}

// maxHoles is the maximum size in bytes of Insertion.Holes: a 16-bit mask for each level.
const maxHoles = 2 * 8 * idspace.Size

func checkAnnouncement(m *Announcement) error {
	return errors.Join(checkOptionalRecord(m.Origin), checkID("from", m.From), checkLen("app", len(m.App), MaxApp), checkLen("payload", len(m.Payload), MaxPayload))
}

func (m *MulticastAck) check() error {
	bytes := 0
	for _, a := range m.Answers {
		bytes += len(a)
	}
	return errors.Join(checkLen("answers", bytes, MaxAnswerSize), checkUnanswered(m.Unanswered), m.checkSources(), checkRelay(m.RelayTo, m.RelayedFrom))
}

func (m *MulticastAck) checkSources() error {
	if len(m.Sources) != 0 && len(m.Sources) != len(m.Answers) {
		return fmt.Errorf("%d sources for %d answers", len(m.Sources), len(m.Answers))
	}
	for _, s := range m.Sources {
		if s.Digits > 8*idspace.Size {
			return fmt.Errorf("prefix of %d digits", s.Digits)
		}
		if err := checkID("prefix", s.Prefix); err != nil {
			return err
		}
	}
	return nil
}

func checkUnanswered(parts []*Unanswered) error {
	for _, u := range parts {
		if u.Digits > 8*idspace.Size {
			return fmt.Errorf("prefix of %d digits", u.Digits)
		}
		if err := errors.Join(checkID("prefix", u.Prefix), checkLen("why", len(u.Why), MaxError)); err != nil {
			return err
		}
	}
	return nil
}

func (*Inserted) check() error  { return nil }
func (*Strangers) check() error { return nil }

func (m *Witness) check() error {
	if m.Digits > 8*idspace.Size || m.HopsLeft > MaxWitnesses {
		return fmt.Errorf("hole of %d digits, %d hops left", m.Digits, m.HopsLeft)
	}
	return errors.Join(checkID("hole", m.Hole), checkIDs("path", m.Path, MaxWitnesses))
}

func (m *IndirectProbe) check() error { return checkID("target", m.Target) }

func (m *IndirectAck) check() error {
	if Finding_name[int32(m.Finding)] == "" {
		return fmt.Errorf("finding %d: %w", m.Finding, ErrUnknown)
	}
	return nil
}

func (m *Refresh) check() error {
	return errors.Join(checkBranches(m.Branches), checkPacked("dead servers", m.Dead, refPrefix, MaxBranches),
		checkPacked("servers in demand", m.Asked, refPrefix, MaxBranches))
}

func (m *RefreshReply) check() error {
	return errors.Join(checkBranchNames(m.Differ), checkBranchNames(m.Stale))
}

func (m *Listing) check() error {
	if len(m.Prints) < MaxPrints*fingerprintSize && m.High != math.MaxUint64 {
		return errors.New("non-final listing is not full") // each listing makes the receiver scan the server's pointers
	}
	return errors.Join(checkID("server", m.Server), checkCopy(m.Copy), checkPulse(m.Pulse), checkPacked("fingerprints", m.Prints, fingerprintSize, MaxPrints))
}

func (m *Wanted) check() error {
	return errors.Join(checkID("server", m.Server), checkCopy(m.Copy), checkPacked("fingerprints", m.Prints, fingerprintSize, MaxPrints))
}

func (m *Placed) check() error {
	return errors.Join(checkPacked("missing", m.Missing, fingerprintSize, MaxPrints), checkPacked("refused", m.Refused, fingerprintSize, MaxPrints))
}

func (m *Deposit) check() error {
	if m.Copy.OfRuns() {
		return fmt.Errorf("deposit as copy %d: %w", m.Copy, ErrUnknown)
	}
	for _, l := range m.Laid {
		if err := errors.Join(checkRecord(l.GetPointer()), checkSalt(l.GetSalt(), l.GetRoots()), checkProof(l.GetProof(), l.GetUnder())); err != nil {
			return err
		}
	}
	for _, p := range m.Parts {
		if err := p.check(); err != nil {
			return err
		}
	}
	return errors.Join(checkServer(m.Server, m.Ref), checkCopy(m.Copy), checkPulse(m.Pulse))
}

// checkServer checks that a server is identified in exactly one way: by a signed record or by a
// short reference.
func checkServer(record *SignedRecord, ref []byte) error {
	switch {
	case record == nil && len(ref) != refPrefix:
		return fmt.Errorf("server without a record, and with a reference of %d bytes", len(ref))
	case record == nil:
		return nil
	case len(ref) > 0:
		return errors.New("server with a record and a reference")
	}
	return checkRecord(record)
}

func (m *WitnessReply) check() error {
	return errors.Join(checkIDs("path", m.Path, MaxWitnesses), checkRecords(m.Named))
}

func (m *Records) check() error {
	return errors.Join(checkRecords(m.Records), checkCoords(m.Coords, len(m.Records)))
}

func checkRecords(records []*SignedRecord) error {
	for _, r := range records {
		if err := checkRecord(r); err != nil {
			return err
		}
	}
	return nil
}

func (m *Routed) check() error {
	switch {
	case m.HopsLeft > MaxHops:
		return fmt.Errorf("%d hops left, at most %d allowed", m.HopsLeft, MaxHops)
	case !m.Reply && m.Refusal != Refusal_REFUSAL_NONE:
		return errors.New("request with a refusal code")
	}
	for _, n := range m.Notes {
		if err := checkID("node in route trace", n.GetNode()); err != nil {
			return err
		}
	}
	return errors.Join(
		checkID("key", m.Key),
		checkLen("body", len(m.Body), MaxBody),
		checkIDs("path", m.Path, MaxHops),
		checkIDs("trail", m.Trail, MaxHops+1),
		checkIDs("excluded", m.Excluded, MaxExclude),
		checkIDs("routers", m.Routers, MaxRouters),
	)
}

// checkAttributes checks a list of alternating attribute names and values.
func checkAttributes(pairs []string) error {
	if len(pairs)%2 != 0 || len(pairs) > 2*MaxAttributes {
		return fmt.Errorf("invalid number of attribute names and values: %d", len(pairs))
	}
	for i, text := range pairs {
		if limit := [...]int{MaxAttributeName, MaxAttributeValue}[i%2]; len(text) > limit {
			return fmt.Errorf("an attribute's name or value has %d bytes, at most %d allowed", len(text), limit)
		}
	}
	return nil
}
