package wire_test

import (
	"bytes"
	"math"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"pgregory.net/rapid"
)

var (
	id20   = make([]byte, idspace.Size)
	record = &wire.SignedRecord{PayloadType: []byte(wire.NodeKind)}
	large  = &wire.SignedRecord{Payload: make([]byte, wire.MaxRecord+1)}
	pulse  = &wire.Pulse{Token: id20}
	laid   = &wire.Laid{Pointer: record, Roots: 1}

	oneBranch = branch("ann", wire.Copy_COPY_PATH, 1)
)

func many[T any](n int, one T) []T {
	out := make([]T, n)
	for i := range out {
		out[i] = one
	}
	return out
}

func TestDecodeRejectsInvalidMessages(t *testing.T) {
	for name, m := range map[string]wire.Message{
		"hello of a long network":       &wire.Hello{Network: strings.Repeat("n", wire.MaxNetwork+1), Record: record},
		"hello with a large record":     &wire.Hello{Record: large},
		"beacon of unknown use":         &wire.Beacon{Use: 9},
		"beacon of negative use":        &wire.Beacon{Use: -1},
		"leave with half a ref":         &wire.Leave{Refs: make([]byte, 15)},
		"leaf set of too many refs":     &wire.LeafSet{Refs: make([]byte, 10*(wire.MaxRefs+1))},
		"ack with half a dead ref":      &wire.BeaconAck{DeadRefs: make([]byte, 9)},
		"attribute without a value":     &wire.BeaconAck{Attributes: []string{"load"}},
		"attribute of a long name":      &wire.BeaconAck{Attributes: []string{strings.Repeat("x", 33), ""}},
		"too many attributes":           &wire.BeaconAck{Attributes: make([]string, 34)},
		"leaf set of too many dead":     &wire.LeafSet{DeadRefs: make([]byte, 10*(wire.MaxDead+1))},
		"row of too many dead":          &wire.Row{DeadRefs: make([]byte, 10*(wire.MaxDead+1))},
		"row with a bad level":          &wire.Row{Level: 160},
		"row with half a ref":           &wire.Row{Refs: make([]byte, 1)},
		"request with half a ref":       &wire.RecordRequest{Refs: make([]byte, 9)},
		"too many records":              &wire.Records{Records: many(wire.MaxRecords+1, record)},
		"a large record among them":     &wire.Records{Records: []*wire.SignedRecord{record, large}},
		"refresh of half a branch":      &wire.Refresh{Branches: oneBranch[1:]},
		"refresh of too many":           &wire.Refresh{Branches: bytes.Repeat(oneBranch, wire.MaxBranches+1)},
		"refresh with unknown copy":     &wire.Refresh{Branches: branch("ann", 7, 1)},
		"refresh of half a server":      &wire.Refresh{Dead: make([]byte, 9)},
		"refresh of too many dead":      &wire.Refresh{Dead: make([]byte, 8*(wire.MaxBranches+1))},
		"reply with half a name":        &wire.RefreshReply{Differ: make([]byte, 10)},
		"reply with a cut name":         &wire.RefreshReply{Stale: make([]byte, 8)},
		"reply of too many":             &wire.RefreshReply{Differ: make([]byte, 9*(wire.MaxBranches+1))},
		"reply of too many stale":       &wire.RefreshReply{Stale: make([]byte, 9*(wire.MaxBranches+1))},
		"reply with unknown copy":       &wire.RefreshReply{Differ: branchName("ann", 7)},
		"reply with bad stale copy":     &wire.RefreshReply{Stale: branchName("ann", 200)},
		"listing of half a server":      &wire.Listing{Server: id20[1:], Pulse: pulse},
		"listing with unknown copy":     &wire.Listing{Server: id20, Copy: 7, Pulse: pulse},
		"listing without a pulse":       &wire.Listing{Server: id20},
		"listing of half a token":       &wire.Listing{Server: id20, Pulse: &wire.Pulse{Token: id20[1:]}},
		"listing of a cut fingerprint":  &wire.Listing{Server: id20, Pulse: pulse, Prints: make([]byte, 12)},
		"listing of too many hashes":    &wire.Listing{Server: id20, Pulse: pulse, Prints: make([]byte, 8*(wire.MaxPrints+1))},
		"wanted of no server":           &wire.Wanted{},
		"wanted with unknown copy":      &wire.Wanted{Server: id20, Copy: -1},
		"wanted of a cut fingerprint":   &wire.Wanted{Server: id20, Prints: make([]byte, 7)},
		"wanted of too many hashes":     &wire.Wanted{Server: id20, Prints: make([]byte, 8*(wire.MaxPrints+1))},
		"deposit of no server":          &wire.Deposit{Pulse: pulse},
		"deposit of a large server":     &wire.Deposit{Server: large, Pulse: pulse},
		"deposit of a short ref":        &wire.Deposit{Ref: make([]byte, 7), Pulse: pulse},
		"deposit of two servers":        &wire.Deposit{Server: record, Ref: make([]byte, 8), Pulse: pulse},
		"deposit without a pulse":       &wire.Deposit{Server: record},
		"deposit with unknown copy":     &wire.Deposit{Server: record, Pulse: pulse, Copy: 7},
		"deposit as a run":              &wire.Deposit{Server: record, Pulse: pulse, Copy: wire.Copy_COPY_RUN_PATH},
		"deposit of too many":           &wire.Deposit{Server: record, Pulse: pulse, Laid: many(wire.MaxLaid+1, laid)},
		"deposit of no pointer":         &wire.Deposit{Server: record, Pulse: pulse, Laid: []*wire.Laid{laid, {Roots: 1}}},
		"deposit of a large pointer":    &wire.Deposit{Server: record, Pulse: pulse, Laid: []*wire.Laid{{Pointer: large, Roots: 1}}},
		"deposit to no root":            &wire.Deposit{Server: record, Pulse: pulse, Laid: []*wire.Laid{{Pointer: record}}},
		"deposit to many roots":         &wire.Deposit{Server: record, Pulse: pulse, Laid: []*wire.Laid{{Pointer: record, Roots: wire.MaxRoots + 1}}},
		"deposit with a bad salt":       &wire.Deposit{Server: record, Pulse: pulse, Laid: []*wire.Laid{{Pointer: record, Salt: 3, Roots: 3}}},
		"deposit of a long proof":       &wire.Deposit{Server: record, Pulse: pulse, Laid: []*wire.Laid{{Pointer: record, Roots: 1, Proof: make([]byte, 4<<10)}}},
		"deposit with bad proof salt":   &wire.Deposit{Server: record, Pulse: pulse, Laid: []*wire.Laid{{Pointer: record, Roots: 1, Under: wire.MaxRoots}}},
		"deposit of too many parts":     &wire.Deposit{Server: record, Pulse: pulse, Parts: many(wire.MaxParts+1, &wire.BatchPart{Header: record})},
		"deposit of a bare part":        &wire.Deposit{Server: record, Pulse: pulse, Parts: []*wire.BatchPart{{}}},
		"deposit of many lists":         &wire.Deposit{Server: record, Pulse: pulse, Parts: []*wire.BatchPart{{Header: record, Lists: make([][]byte, wire.MaxRoots+1)}}},
		"placed with a cut fingerprint": &wire.Placed{Missing: make([]byte, 12)},
		"placed with half a refusal":    &wire.Placed{Refused: make([]byte, 12)},
		"placed refused too many":       &wire.Placed{Refused: make([]byte, 8*(wire.MaxPrints+1))},
		"placed missing too many":       &wire.Placed{Missing: make([]byte, 8*(wire.MaxPrints+1))},
		"routed without a key":          &wire.Routed{},
		"routed with a short key":       &wire.Routed{Key: id20[1:]},
		"routed with a broken path":     &wire.Routed{Key: id20, Path: id20[1:]},
		"routed with a long path":       &wire.Routed{Key: id20, Path: make([]byte, idspace.Size*(wire.MaxHops+1))},
		"routed with a long trail":      &wire.Routed{Key: id20, Trail: make([]byte, idspace.Size*(wire.MaxHops+2))},
		"routed excluding many":         &wire.Routed{Key: id20, Excluded: make([]byte, idspace.Size*(wire.MaxExclude+1))},
		"routed for many hops":          &wire.Routed{Key: id20, HopsLeft: wire.MaxHops + 1},
		"routed with a nameless hop":    &wire.Routed{Key: id20, Notes: []*wire.HopNote{{}}},
		"routed with many notes":        &wire.Routed{Key: id20, Notes: many(2*wire.MaxHops+1, &wire.HopNote{Node: id20})},
	} {
		if _, err := wire.Decode(frameOf(m.Kind(), pack(m))); err == nil {
			t.Errorf("%s was accepted", name)
		} else if !strings.HasPrefix(err.Error(), m.Kind().String()+": ") {
			t.Errorf("%s: the error does not name the kind: %v", name, err)
		}
	}
}

func TestDecodeAcceptsMessagesAtLimits(t *testing.T) {
	for name, m := range map[string]wire.Message{
		"hello":   &wire.Hello{Network: strings.Repeat("n", wire.MaxNetwork), Record: &wire.SignedRecord{Payload: make([]byte, wire.MaxRecord)}},
		"row":     &wire.Row{Level: 159, Refs: make([]byte, 10*wire.MaxRefs), DeadRefs: make([]byte, 10*wire.MaxDead)},
		"records": &wire.Records{Records: many(wire.MaxRecords, record)},
		"refresh": &wire.Refresh{
			Branches: bytes.Repeat(branch("ann", wire.Copy_COPY_NEWER, math.MaxUint32), wire.MaxBranches), Dead: make([]byte, 8*wire.MaxBranches),
		},
		"refresh reply": &wire.RefreshReply{Differ: make([]byte, 9*wire.MaxBranches), Stale: make([]byte, 9*wire.MaxBranches)},
		"listing":       &wire.Listing{Server: id20, Copy: wire.Copy_COPY_NEWER, Pulse: pulse, Prints: make([]byte, 8*wire.MaxPrints)},
		"wanted":        &wire.Wanted{Server: id20, Prints: make([]byte, 8*wire.MaxPrints)},
		"placed":        &wire.Placed{Missing: make([]byte, 8*wire.MaxPrints), Refused: make([]byte, 8*wire.MaxPrints)},
		"deposit": &wire.Deposit{
			Server: &wire.SignedRecord{PayloadType: []byte("t"), Payload: make([]byte, wire.MaxRecord-1)}, Pulse: pulse,
			Laid: many(wire.MaxLaid, &wire.Laid{Pointer: record, Salt: wire.MaxRoots - 1, Roots: wire.MaxRoots}),
		},
		"routed": &wire.Routed{
			Key: id20, Path: make([]byte, idspace.Size*wire.MaxHops), Trail: make([]byte, idspace.Size*(wire.MaxHops+1)),
			Excluded: make([]byte, idspace.Size*wire.MaxExclude), HopsLeft: wire.MaxHops,
			Notes: many(2*wire.MaxHops, &wire.HopNote{Node: id20}),
		},
	} {
		if _, err := wire.Decode(frameOf(m.Kind(), pack(m))); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := wire.AppendFrame(nil, m); err != nil {
			t.Errorf("%s does not fit a frame: %v", name, err)
		}
	}
}

func TestBodiesRoundTrip(t *testing.T) {
	for name, body := range bodies {
		t.Run(name, func(t *testing.T) {
			rapid.Check(t, func(t *rapid.T) {
				b := body.Draw(t, "body")
				got, err := wire.Unpack(wire.Pack(b), empty(b))
				if err != nil {
					t.Fatal(err)
				}
				equal(t, got, b)
			})
		})
	}
}

// empty returns a new, empty body of the same type as b.
func empty(b wire.Body) wire.Body { return b.ProtoReflect().New().Interface().(wire.Body) }

func TestUnpackRejectsInvalidBodies(t *testing.T) {
	long := strings.Repeat("a", wire.MaxApp+1)
	found := &wire.FoundReplica{Pointer: record, Server: record}
	for name, b := range map[string]wire.Body{
		"join without a record":              &wire.Join{},
		"join reply of many records":         &wire.JoinReply{Records: many(wire.MaxRecords+1, record)},
		"join reply with a large record":     &wire.JoinReply{Records: []*wire.SignedRecord{large}},
		"publish to no root":                 &wire.Publish{Pointer: record, Server: record, Pulse: pulse},
		"publish to many roots":              &wire.Publish{Pointer: record, Server: record, Roots: wire.MaxRoots + 1, Pulse: pulse},
		"publish with a bad salt":            &wire.Publish{Pointer: record, Server: record, Roots: 2, Salt: 2, Pulse: pulse},
		"publish without a pointer":          &wire.Publish{Server: record, Roots: 1, Pulse: pulse},
		"part without a header":              &wire.BatchPart{},
		"part with a large header":           &wire.BatchPart{Header: large},
		"part of many lists":                 &wire.BatchPart{Header: record, Lists: make([][]byte, wire.MaxRoots+1)},
		"part with a long list":              &wire.BatchPart{Header: record, Lists: [][]byte{make([]byte, wire.MaxFrame)}},
		"publish without a server":           &wire.Publish{Pointer: record, Roots: 1, Pulse: pulse},
		"publish without a pulse":            &wire.Publish{Pointer: record, Server: record, Roots: 1},
		"publish of half a token":            &wire.Publish{Pointer: record, Server: record, Roots: 1, Pulse: &wire.Pulse{Token: id20[:19]}},
		"publish with a cut relay":           &wire.Publish{Pointer: record, Server: record, Roots: 1, Pulse: &wire.Pulse{Token: id20, Doors: id20[:12]}},
		"publish with too many relays":       &wire.Publish{Pointer: record, Server: record, Roots: 1, Pulse: &wire.Pulse{Token: id20, Doors: make([]byte, 8*(wire.MaxDoors+1))}},
		"publish from a cut coordinate":      &wire.Publish{Pointer: record, Server: record, Roots: 1, Pulse: &wire.Pulse{Token: id20, Coord: []byte{1}}},
		"locate from a cut coordinate":       &wire.Locate{Guid: id20, Coord: []byte{1}},
		"locate reply with a cut coordinate": &wire.LocateReply{Replicas: []*wire.FoundReplica{{Pointer: record, Server: record, Coord: []byte{1}}}},
		"locate in a long zone":              &wire.Locate{Guid: id20, Zone: strings.Repeat("z", wire.MaxZone+1)},
		"locate with a cut fingerprint":      &wire.Locate{Guid: id20, Known: make([]byte, 7)},
		"locate with many fingerprints":      &wire.Locate{Guid: id20, Known: make([]byte, 8*(wire.MaxFound+1))},
		"locate reply with a high index":     &wire.LocateReply{Confirmed: []*wire.ConfirmedReplica{{Index: wire.MaxFound}}},
		"locate reply with many entries":     &wire.LocateReply{Replicas: many(wire.MaxFound, found), Confirmed: []*wire.ConfirmedReplica{{}}},
		"locate without a guid":              &wire.Locate{},
		"locate of a long app":               &wire.Locate{Guid: id20, App: long},
		"locate reply with many replicas":    &wire.LocateReply{Replicas: many(wire.MaxFound+1, found)},
		"locate reply with a cut relay":      &wire.LocateReply{Replicas: []*wire.FoundReplica{{Pointer: record, Server: record, Doors: id20[:12]}}},
		"locate reply with a long proof":     &wire.LocateReply{Replicas: []*wire.FoundReplica{{Pointer: record, Server: record, Proof: make([]byte, 4<<10)}}},
		"locate reply with a cut silent ID":  &wire.LocateReply{Silent: id20[:12]},
		"locate reply without a server":      &wire.LocateReply{Replicas: []*wire.FoundReplica{{Pointer: record}}},
		"message to half a guid":             &wire.AppMessage{Guid: id20[1:]},
		"message with a cut via":             &wire.AppMessage{Guid: id20, Via: id20[1:]},
		"message with a long via":            &wire.AppMessage{Guid: id20, Via: make([]byte, (wire.MaxHops+1)*idspace.Size)},
		"message of a long app":              &wire.AppMessage{App: long},
		"message for half a span":            &wire.AppMessage{Span: make([]byte, wire.SpanSize-1)},
		"value with a long key":              &wire.ValueRequest{Key: make([]byte, wire.MaxValueKey+1)},
		"value that is too large":            &wire.ValueRequest{Value: make([]byte, wire.MaxValuePage+1)},
		"page past the end of its value":     &wire.ValueRequest{Value: []byte("ab"), Page: &wire.ValuePage{Size: 9, Offset: 8}},
		"page of too large a value":          &wire.ValueReply{Page: &wire.ValuePage{Size: wire.MaxMergedValue + 1}},
		"reply with too large a value":       &wire.ValueReply{Value: make([]byte, wire.MaxValuePage+1)},
		"message with a large payload":       &wire.AppMessage{Payload: make([]byte, wire.MaxPayload+1)},
		"message with a large origin":        &wire.AppMessage{Origin: large},
		"reply with a large payload":         &wire.AppReply{Payload: make([]byte, wire.MaxPayload+1)},
		"reply with a long error":            &wire.AppReply{Error: strings.Repeat("e", wire.MaxError+1)},
	} {
		if _, err := wire.Unpack(wire.Pack(b), empty(b)); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
	if _, err := wire.Unpack([]byte{0xff}, new(wire.Join)); err == nil {
		t.Error("malformed body was accepted")
	}
}

func TestMaxPayloadFitsInFrame(t *testing.T) {
	m := &wire.Routed{
		Key: id20, Path: make([]byte, idspace.Size*wire.MaxHops), Notes: many(2*wire.MaxHops, &wire.HopNote{Node: id20}),
		Body: wire.Pack(&wire.AppMessage{
			App: strings.Repeat("a", wire.MaxApp), Guid: id20, Payload: make([]byte, wire.MaxPayload), Origin: record,
		}),
	}
	if _, err := wire.AppendFrame(nil, m); err != nil {
		t.Error(err)
	}
}

func TestPackPanicsOnInvalidUTF8(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("a body with a string that is not UTF-8 was packed")
		}
	}()
	wire.Pack(&wire.AppReply{Error: "\xff"})
}

func TestGeneratorsCoverAllTypes(t *testing.T) {
	for name, body := range bodies {
		if got := string(body.Example(1).ProtoReflect().Descriptor().Name()); got != name {
			t.Errorf("generator %s returns a %s", name, got)
		}
	}
	if len(bodies) != 29 || len(messages) != len(wire.Kinds()) {
		t.Errorf("%d bodies, %d messages", len(bodies), len(messages))
	}
	for k, m := range messages {
		if m.Example(1).Kind() != k {
			t.Errorf("generator %v returns a %v", k, m.Example(1).Kind())
		}
	}
}
