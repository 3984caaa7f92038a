package wire_test

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"
)

func pack(m proto.Message) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// frameOf returns a frame of kind k with the given body, which need not be a valid message.
func frameOf(k wire.Kind, body []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, protowire.Number(k), protowire.BytesType), body)
}

// fatal is the subset of methods that *testing.T and *rapid.T share.
type fatal interface {
	Fatal(...any)
	Fatalf(string, ...any)
}

func equal(t fatal, got, want proto.Message) {
	if !proto.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestKindsMatchSchema(t *testing.T) {
	fields := (&wire.Frame{}).ProtoReflect().Descriptor().Fields()
	if len(wire.Kinds()) != fields.Len() {
		t.Fatalf("%d kinds, %d fields in Frame", len(wire.Kinds()), fields.Len())
	}
	for _, k := range wire.Kinds() {
		field, m := fields.ByNumber(protowire.Number(k)), wire.New(k)
		if field == nil || m == nil || m.Kind() != k {
			t.Fatalf("kind %d: message %v, field %v", k, m, field)
		}
		if want := strings.ReplaceAll(string(field.Name()), "_", "-"); k.String() != want {
			t.Errorf("kind %d is called %q, its field %q", k, k, want)
		}
		if field.Message().FullName() != m.ProtoReflect().Descriptor().FullName() {
			t.Errorf("kind %v makes a %v", k, m.ProtoReflect().Descriptor().FullName())
		}
	}
	if wire.New(0) != nil || wire.New(200) != nil || wire.Kind(200).String() != "unknown" || wire.Kind(0).String() != "unknown" {
		t.Error("a kind that does not exist has a message or a name")
	}
}

func TestKindMaintenance(t *testing.T) {
	for _, k := range wire.Kinds() {
		want := k == wire.KindLeafSet || k == wire.KindRow || k == wire.KindRecordRequest
		if k.Maintenance() != want {
			t.Errorf("%v: Maintenance is %v", k, !want)
		}
	}
}

func TestMessagesRoundTrip(t *testing.T) {
	for _, k := range wire.Kinds() {
		t.Run(k.String(), func(t *testing.T) {
			rapid.Check(t, func(t *rapid.T) {
				m := messages[k].Draw(t, "message")
				got, rest := roundTrip(t, m)
				equal(t, got, m)
				if len(rest) > 0 {
					t.Fatalf("%d bytes left", len(rest))
				}
			})
		})
	}
}

// roundTrip encodes m as a frame and decodes it again. It then zeroes the frame, to expose any
// aliasing by the decoded message.
func roundTrip(t fatal, m wire.Message) (got wire.Message, rest []byte) {
	packed, err := wire.AppendFrame([]byte("before"), m)
	if err != nil || !bytes.HasPrefix(packed, []byte("before")) {
		t.Fatalf("frame %q, %v", packed, err)
	}
	r := bufio.NewReader(bytes.NewReader(packed[len("before"):]))
	frame, err := wire.ReadFrame(r, make([]byte, 0, 64))
	if err != nil {
		t.Fatal(err)
	}
	if got, err = wire.Decode(frame); err != nil {
		t.Fatal(err)
	}
	clear(frame)
	rest, _ = io.ReadAll(r)
	return got, rest
}

func TestFrameMatchesSchemaEncoding(t *testing.T) {
	packed, err := wire.AppendFrame(nil, &wire.Row{Level: 3, WantReply: true})
	if err != nil {
		t.Fatal(err)
	}
	schema := pack(&wire.Frame{Body: &wire.Frame_Row{Row: &wire.Row{Level: 3, WantReply: true}}})
	if want := append([]byte{byte(len(schema))}, schema...); !bytes.Equal(packed, want) {
		t.Errorf("frame %x, want %x", packed, want)
	}
}

func TestReadFrameSequence(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var stream []byte
		var sent []wire.Message
		for range rapid.IntRange(0, 5).Draw(t, "frames") {
			m := messages[rapid.SampledFrom(wire.Kinds()).Draw(t, "kind")].Draw(t, "message")
			packed, err := wire.AppendFrame(stream, m)
			if err != nil {
				t.Fatal(err)
			}
			stream, sent = packed, append(sent, m)
		}
		r, buf := bufio.NewReader(bytes.NewReader(stream)), []byte(nil)
		for _, m := range sent {
			frame, err := wire.ReadFrame(r, buf)
			if err != nil {
				t.Fatal(err)
			}
			got, err := wire.Decode(frame)
			if err != nil {
				t.Fatal(err)
			}
			equal(t, got, m)
			buf = frame
		}
		if _, err := wire.ReadFrame(r, buf); err != io.EOF {
			t.Fatalf("at the end: %v", err)
		}
	})
}

func TestTruncatedFrameIsRejected(t *testing.T) {
	packed, err := wire.AppendFrame(nil, messages[wire.KindRouted].Example(7))
	if err != nil {
		t.Fatal(err)
	}
	for n := range packed {
		if _, err := wire.ReadFrame(bufio.NewReader(bytes.NewReader(packed[:n])), nil); err == nil || (err == io.EOF) != (n == 0) {
			t.Errorf("stream cut at %d of %d: %v", n, len(packed), err)
		}
	}
	_, prefix := binary.Uvarint(packed)
	frame := packed[prefix:]
	for n := range frame {
		if m, err := wire.Decode(frame[:n]); err == nil {
			t.Errorf("frame cut at %d of %d gave %v", n, len(frame), m)
		}
	}
}

func TestDecodeDistinguishesUnknownFromMalformed(t *testing.T) {
	if _, err := wire.Decode(frameOf(77, []byte("later"))); !errors.Is(err, wire.ErrUnknown) {
		t.Errorf("kind 77: %v", err)
	}
	for name, frame := range map[string][]byte{
		"empty":         {},
		"kind zero":     protowire.AppendBytes([]byte{2}, nil),
		"not a message": protowire.AppendVarint(protowire.AppendTag(nil, 2, protowire.VarintType), 5),
		"two messages":  append(frameOf(wire.KindUnlink, nil), frameOf(wire.KindUnlink, nil)...),
		"trailing byte": append(frameOf(wire.KindUnlink, nil), 0),
		"malformed":     frameOf(wire.KindBeacon, []byte{0xff}),
		"of two kinds":  append(frameOf(77, nil), frameOf(wire.KindUnlink, nil)...),
	} {
		if m, err := wire.Decode(frame); err == nil || errors.Is(err, wire.ErrUnknown) {
			t.Errorf("%s: %v, %v", name, m, err)
		}
	}
}

// Unknown fields must be discarded: their size is unbounded, and any node could add them to a
// record without invalidating its signature.
func TestDecodeDiscardsUnknownFields(t *testing.T) {
	body := protowire.AppendString(protowire.AppendTag(pack(&wire.Ack{Tx: 5}), 99, protowire.BytesType), "later")
	m, err := wire.Decode(frameOf(wire.KindAck, body))
	if err != nil {
		t.Fatal(err)
	}
	if ack := m.(*wire.Ack); ack.Tx != 5 || !bytes.Equal(pack(ack), pack(&wire.Ack{Tx: 5})) {
		t.Errorf("got %v", ack)
	}
}

func TestOversizedFrameIsRejected(t *testing.T) {
	announced := binary.AppendUvarint(nil, wire.MaxFrame+1)
	if _, err := wire.ReadFrame(bufio.NewReader(bytes.NewReader(announced)), nil); !errors.Is(err, wire.ErrTooLarge) {
		t.Errorf("announced %d bytes: %v", wire.MaxFrame+1, err)
	}
	endless := bytes.Repeat([]byte{0xff}, 20)
	if _, err := wire.ReadFrame(bufio.NewReader(bytes.NewReader(endless)), nil); err == nil {
		t.Error("unterminated length prefix was accepted")
	}
	m := &wire.Routed{Key: make([]byte, idspace.Size), Body: make([]byte, wire.MaxFrame)}
	if out, err := wire.AppendFrame([]byte("before"), m); !errors.Is(err, wire.ErrTooLarge) || string(out) != "before" {
		t.Errorf("appended %d bytes, %v", len(out), err)
	}
}

func TestMaxSizeFrameIsAccepted(t *testing.T) {
	part := new(wire.BatchPart)
	m := &wire.Deposit{Ref: make([]byte, 8), Pulse: &wire.Pulse{Token: make([]byte, 20)}, Parts: []*wire.BatchPart{{Header: new(wire.SignedRecord), Lists: [][]byte{make([]byte, wire.MaxFrame/2)}}, part}}
	part.Header = new(wire.SignedRecord)
	for part.Lists = [][]byte{make([]byte, wire.MaxFrame/2-128)}; ; part.Lists[0] = append(part.Lists[0], 0) {
		if 5+proto.Size(m) == wire.MaxFrame { // the tag and the length take 5 bytes
			break
		}
	}
	packed, err := wire.AppendFrame(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	frame, err := wire.ReadFrame(bufio.NewReader(bytes.NewReader(packed)), nil)
	if err != nil || len(frame) != wire.MaxFrame {
		t.Fatalf("%d bytes, %v", len(frame), err)
	}
	if _, err := wire.Decode(frame); err != nil {
		t.Error(err)
	}
}

func TestAppendFrameKeepsBufferOnInvalidUTF8(t *testing.T) {
	m := &wire.Hello{Network: "\xff", Record: &wire.SignedRecord{}}
	if out, err := wire.AppendFrame([]byte("before"), m); err == nil || string(out) != "before" {
		t.Errorf("appended %q, %v", out, err)
	}
}

func TestReadFrameReusesItsBuffer(t *testing.T) {
	packed, err := wire.AppendFrame(nil, &wire.Ack{Tx: 1})
	if err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 0, 64)
	frame, err := wire.ReadFrame(bufio.NewReader(bytes.NewReader(packed)), buf)
	if err != nil || &frame[0] != &buf[:1][0] {
		t.Errorf("buffer was not reused (error %v)", err)
	}
}

// Each input would allocate far more memory than its own size if the decoder did not enforce its
// limits.
func TestDecodeAllocationIsBounded(t *testing.T) {
	empties := func(field protowire.Number) []byte {
		one := protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), nil)
		return bytes.Repeat(one, wire.MaxFrame/len(one)-16)
	}
	decode := func(k wire.Kind) func([]byte) {
		return func(b []byte) { _, _ = wire.Decode(frameOf(k, b)) }
	}
	for name, c := range map[string]struct {
		body []byte
		read func([]byte)
	}{
		"records":          {empties(1), decode(wire.KindRecords)},
		"notes":            {empties(12), decode(wire.KindRouted)},
		"laid pointers":    {empties(4), decode(wire.KindDeposit)},
		"offered ranges":   {empties(4), decode(wire.KindOffer)},
		"range states":     {empties(1), decode(wire.KindReceipt)},
		"pulls":            {empties(2), decode(wire.KindReceipt)},
		"announced slice":  {pack(&wire.Slice{Size: 1 << 31, Data: id20}), decode(wire.KindSlice)},
		"branches":         {pack(&wire.Refresh{Branches: make([]byte, wire.MaxFrame-64)}), decode(wire.KindRefresh)},
		"merged record":    {empties(4), decode(wire.KindHello)},
		"unknown fields":   {empties(99), decode(wire.KindAck)},
		"join reply":       {empties(1), func(b []byte) { _, _ = wire.Unpack(b, new(wire.JoinReply)) }},
		"confirmations":    {empties(8), func(b []byte) { _, _ = wire.Unpack(b, new(wire.LocateReply)) }},
		"locate reply":     {empties(1), func(b []byte) { _, _ = wire.Unpack(b, new(wire.LocateReply)) }},
		"lists":            {empties(2), func(b []byte) { _, _ = wire.Unpack(b, new(wire.BatchPart)) }},
		"node's addresses": {empties(3), func(b []byte) { _, _ = (&wire.SignedRecord{PayloadType: []byte(wire.NodeKind), Payload: b}).Node() }},
		"references":       {pack(&wire.Row{Refs: make([]byte, wire.MaxFrame-64)}), decode(wire.KindRow)},
		"announced only":   {binary.AppendUvarint(nil, wire.MaxFrame), func(b []byte) { _, _ = wire.ReadFrame(bufio.NewReader(bytes.NewReader(b)), nil) }},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		c.read(c.body)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > 6*wire.MaxFrame {
			t.Errorf("%s: %d bytes for a frame of %d", name, used, len(c.body))
		}
	}
}
