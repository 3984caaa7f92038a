package wire_test

import (
	"bufio"
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// seeds is the number of generated examples in the seed corpus of each fuzz target.
const seeds = 4

// checkAccepted checks that a message accepted by Decode survives another round trip, and that
// Describe and Signed can handle it.
func checkAccepted(t *testing.T, m wire.Message) {
	packed, err := wire.AppendFrame(nil, m)
	if err != nil {
		t.Fatalf("cannot encode an accepted message: %v", err)
	}
	frame, err := wire.ReadFrame(bufio.NewReader(bytes.NewReader(packed)), nil)
	if err != nil {
		t.Fatal(err)
	}
	got, err := wire.Decode(frame)
	if err != nil {
		t.Fatalf("cannot decode the re-encoded message: %v", err)
	}
	equal(t, got, m)
	if line := wire.Describe(m); line == "" || line != wire.Describe(got) || strings.ContainsAny(line, "\r\n") {
		t.Fatalf("described as %q", line)
	}
	if records, err := wire.Signed(m); err == nil {
		openAsEveryKind(t, records...)
	}
}

// openAsEveryKind decodes each record as every record kind. Errors are expected; only a panic fails
// the test.
func openAsEveryKind(t *testing.T, records ...*wire.SignedRecord) {
	for _, r := range records {
		if r == nil {
			t.Fatal("Signed returned a nil record")
		}
		for _, as := range openers {
			_, _ = as(r)
		}
	}
}

// fuzzKind fuzzes Decode with frames of kind k.
func fuzzKind(f *testing.F, k wire.Kind) {
	for i := range seeds {
		f.Add(pack(messages[k].Example(i)))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		m, err := wire.Decode(frameOf(k, body))
		if err != nil {
			return
		}
		if m.Kind() != k {
			t.Fatalf("%v decoded as %v", k, m.Kind())
		}
		// Skip oversized bodies, which ReadFrame would have rejected.
		if len(body) < wire.MaxFrame-16 {
			checkAccepted(t, m)
		}
	})
}

func FuzzHello(f *testing.F)         { fuzzKind(f, wire.KindHello) }
func FuzzBeacon(f *testing.F)        { fuzzKind(f, wire.KindBeacon) }
func FuzzBeaconAck(f *testing.F)     { fuzzKind(f, wire.KindBeaconAck) }
func FuzzUnlink(f *testing.F)        { fuzzKind(f, wire.KindUnlink) }
func FuzzLeave(f *testing.F)         { fuzzKind(f, wire.KindLeave) }
func FuzzLeafSet(f *testing.F)       { fuzzKind(f, wire.KindLeafSet) }
func FuzzRow(f *testing.F)           { fuzzKind(f, wire.KindRow) }
func FuzzRecordRequest(f *testing.F) { fuzzKind(f, wire.KindRecordRequest) }
func FuzzRecords(f *testing.F)       { fuzzKind(f, wire.KindRecords) }
func FuzzRouted(f *testing.F)        { fuzzKind(f, wire.KindRouted) }
func FuzzAck(f *testing.F)           { fuzzKind(f, wire.KindAck) }
func FuzzMulticast(f *testing.F)     { fuzzKind(f, wire.KindMulticast) }
func FuzzMulticastAck(f *testing.F)  { fuzzKind(f, wire.KindMulticastAck) }
func FuzzInserted(f *testing.F)      { fuzzKind(f, wire.KindInserted) }
func FuzzStrangers(f *testing.F)     { fuzzKind(f, wire.KindStrangers) }
func FuzzWitness(f *testing.F)       { fuzzKind(f, wire.KindWitness) }
func FuzzWitnessReply(f *testing.F)  { fuzzKind(f, wire.KindWitnessReply) }
func FuzzIndirectProbe(f *testing.F) { fuzzKind(f, wire.KindIndirectProbe) }
func FuzzIndirectAck(f *testing.F)   { fuzzKind(f, wire.KindIndirectAck) }

func FuzzRefresh(f *testing.F)      { fuzzKind(f, wire.KindRefresh) }
func FuzzRefreshReply(f *testing.F) { fuzzKind(f, wire.KindRefreshReply) }
func FuzzListing(f *testing.F)      { fuzzKind(f, wire.KindListing) }
func FuzzWanted(f *testing.F)       { fuzzKind(f, wire.KindWanted) }
func FuzzDeposit(f *testing.F)      { fuzzKind(f, wire.KindDeposit) }
func FuzzPlaced(f *testing.F)       { fuzzKind(f, wire.KindPlaced) }
func FuzzOffer(f *testing.F)        { fuzzKind(f, wire.KindOffer) }
func FuzzReceipt(f *testing.F)      { fuzzKind(f, wire.KindReceipt) }
func FuzzSlice(f *testing.F)        { fuzzKind(f, wire.KindSlice) }

// fuzzBody fuzzes Unpack and Signed with routed bodies of the named type.
func fuzzBody(f *testing.F, name string) {
	for i := range seeds {
		f.Add(pack(bodies[name].Example(i)))
	}
	words := strings.Replace(strings.TrimSuffix(name, "Reply"), "SelfProbe", "Self_Probe", 1)
	kind := wire.BodyKind(wire.BodyKind_value["BODY_"+strings.ToUpper(words)])
	f.Fuzz(func(t *testing.T, packed []byte) {
		routed := &wire.Routed{Key: id20, BodyKind: kind, Body: packed, Reply: strings.HasSuffix(name, "Reply")}
		if records, err := wire.Signed(routed); err == nil {
			openAsEveryKind(t, records...)
		}
		b, err := wire.Unpack(packed, empty(bodies[name].Example(0)))
		if err != nil {
			return
		}
		got, err := wire.Unpack(wire.Pack(b), empty(b))
		if err != nil {
			t.Fatalf("cannot decode the re-encoded message: %v", err)
		}
		equal(t, got, b)
	})
}

func FuzzJoin(f *testing.F)            { fuzzBody(f, "Join") }
func FuzzJoinReply(f *testing.F)       { fuzzBody(f, "JoinReply") }
func FuzzSelfProbe(f *testing.F)       { fuzzBody(f, "SelfProbe") }
func FuzzSelfProbeReply(f *testing.F)  { fuzzBody(f, "SelfProbeReply") }
func FuzzPublish(f *testing.F)         { fuzzBody(f, "Publish") }
func FuzzBatchPart(f *testing.F)       { fuzzBody(f, "BatchPart") }
func FuzzPublishReply(f *testing.F)    { fuzzBody(f, "PublishReply") }
func FuzzLocate(f *testing.F)          { fuzzBody(f, "Locate") }
func FuzzLocateReply(f *testing.F)     { fuzzBody(f, "LocateReply") }
func FuzzValueRequest(f *testing.F)    { fuzzBody(f, "ValueRequest") }
func FuzzValueReply(f *testing.F)      { fuzzBody(f, "ValueReply") }
func FuzzMergedValue(f *testing.F)     { fuzzBody(f, "MergedValue") }
func FuzzRegisterRequest(f *testing.F) { fuzzBody(f, "RegisterRequest") }
func FuzzRegisterReply(f *testing.F)   { fuzzBody(f, "RegisterReply") }
func FuzzRegisterRecord(f *testing.F)  { fuzzBody(f, "RegisterRecord") }
func FuzzGatherRequest(f *testing.F)   { fuzzBody(f, "GatherRequest") }
func FuzzGatherReply(f *testing.F)     { fuzzBody(f, "GatherReply") }
func FuzzServersRequest(f *testing.F)  { fuzzBody(f, "ServersRequest") }
func FuzzServersReply(f *testing.F)    { fuzzBody(f, "ServersReply") }
func FuzzServersMessage(f *testing.F)  { fuzzBody(f, "ServersMessage") }
func FuzzServersHeader(f *testing.F)   { fuzzBody(f, "ServersHeader") }
func FuzzServersGossip(f *testing.F)   { fuzzBody(f, "ServersGossip") }
func FuzzServersAnswer(f *testing.F)   { fuzzBody(f, "ServersAnswer") }
func FuzzGuestReply(f *testing.F)      { fuzzBody(f, "GuestReply") }
func FuzzStoreRequest(f *testing.F)    { fuzzBody(f, "StoreRequest") }
func FuzzStoreReply(f *testing.F)      { fuzzBody(f, "StoreReply") }
func FuzzStoreList(f *testing.F)       { fuzzBody(f, "StoreList") }
func FuzzAppMessage(f *testing.F)      { fuzzBody(f, "AppMessage") }
func FuzzAppReply(f *testing.F)        { fuzzBody(f, "AppReply") }

// fuzzRecord fuzzes the decoder for record payloads of the given kind.
func fuzzRecord(f *testing.F, kind wire.RecordKind, example func(seed int) proto.Message) {
	for i := range seeds {
		f.Add(pack(example(i)))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		m, err := openers[kind](&wire.SignedRecord{PayloadType: []byte(kind), Payload: payload})
		if err != nil {
			return
		}
		got, err := openers[kind](signed(kind, m))
		if err != nil {
			t.Fatalf("cannot decode the re-encoded record: %v", err)
		}
		equal(t, got, m)
	})
}

func FuzzRecordNode(f *testing.F) {
	fuzzRecord(f, wire.NodeKind, func(seed int) proto.Message { return anyNode.Example(seed) })
}

func FuzzRecordBatch(f *testing.F) {
	fuzzRecord(f, wire.BatchKind, func(seed int) proto.Message { return anyBatch.Example(seed) })
}

func FuzzMessageRecord(f *testing.F) {
	fuzzRecord(f, wire.OriginKind, func(seed int) proto.Message { return anyOrigin.Example(seed) })
}

func FuzzTestimonyRecord(f *testing.F) {
	fuzzRecord(f, wire.TestimonyKind, func(seed int) proto.Message { return &wire.TestimonyRecord{Node: id20, Digest: []byte{byte(seed)}} })
}

func FuzzRecordAdmission(f *testing.F) {
	fuzzRecord(f, wire.AdmissionKind, func(seed int) proto.Message { return anyAdmission.Example(seed) })
}

func FuzzDecode(f *testing.F) {
	for _, k := range wire.Kinds() {
		f.Add(frameOf(k, pack(messages[k].Example(int(k)))))
	}
	f.Add(frameOf(77, []byte("later")))
	f.Fuzz(func(t *testing.T, frame []byte) {
		if m, err := wire.Decode(frame); err == nil && len(frame) < wire.MaxFrame-16 {
			checkAccepted(t, m)
		}
	})
}

func FuzzReadFrame(f *testing.F) {
	var stream []byte
	for _, k := range wire.Kinds() {
		packed, err := wire.AppendFrame(nil, messages[k].Example(int(k)))
		if err != nil {
			f.Fatal(err)
		}
		stream = append(stream, packed...)
		f.Add(packed)
	}
	f.Add(stream)
	f.Fuzz(func(t *testing.T, stream []byte) {
		r, read, buf := bufio.NewReader(bytes.NewReader(stream)), 0, []byte(nil)
		for {
			frame, err := wire.ReadFrame(r, buf)
			if err != nil {
				return
			}
			read += 1 + len(frame)
			if read > len(stream) || len(frame) > wire.MaxFrame {
				t.Fatalf("%d bytes read of %d", read, len(stream))
			}
			if m, err := wire.Decode(frame); err == nil {
				checkAccepted(t, m)
			}
			buf = frame
		}
	})
}
