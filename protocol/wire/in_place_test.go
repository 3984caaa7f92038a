package wire_test

import (
	"bytes"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
)

func typicalEnvelope() *wire.Routed {
	return &wire.Routed{
		Call: 1, Tx: 2, Key: id20, BodyKind: wire.BodyKind_BODY_MESSAGE, Body: wire.Pack(typicalMessage()), Path: id20, HopsLeft: 3,
		DeadlineMs: 4, Exact: true, Reply: true, Trail: id20, SpentUs: 5, Follow: true,
	}
}

func typicalMessage() *wire.AppMessage {
	return &wire.AppMessage{App: "files", Guid: id20, Payload: []byte("hello"), Via: id20, Race: 6, Here: true, TtlMs: 7}
}

// FuzzInPlace checks that whenever zero-copy decoding succeeds, its result equals that of package
// proto.
func FuzzInPlace(f *testing.F) {
	f.Add(pack(typicalEnvelope()))
	f.Add(pack(typicalMessage()))
	f.Add([]byte("\x0a\x01\xff"))                         // an application name that is not valid UTF-8
	f.Add([]byte("\x1a\x01a\x1a\x00"))                    // the same field twice
	f.Add([]byte("\x48\x80\x80\x80\x80\x10\xb8\x00\x02")) // a uint32 overflow, and an overlong tag
	for i := range seeds {
		f.Add(pack(messages[wire.KindRouted].Example(i)))
		f.Add(pack(bodies["AppMessage"].Example(i)))
	}
	f.Fuzz(func(t *testing.T, packed []byte) {
		for _, got := range []proto.Message{new(wire.Routed), new(wire.AppMessage)} {
			want := got.ProtoReflect().New().Interface()
			if wire.ReadInPlace(packed, got) {
				if err := proto.Unmarshal(packed, want); err != nil {
					t.Fatalf("read as %v, but: %v", got, err)
				}
			}
			if !proto.Equal(got, want) {
				t.Fatalf("read as %v, want %v", got, want)
			}
		}
	})
}

func TestInPlaceHandlesTypicalMessages(t *testing.T) {
	if !wire.ReadInPlace(pack(typicalEnvelope()), new(wire.Routed)) || !wire.ReadInPlace(pack(typicalMessage()), new(wire.AppMessage)) {
		t.Error("typical messages were not decoded in place")
	}
}

func TestDecodeDoesNotAliasFrame(t *testing.T) {
	frame := frameOf(wire.KindRouted, pack(typicalEnvelope()))
	m, err := wire.Decode(frame)
	if err != nil {
		t.Fatal(err)
	}
	clear(frame)
	_ = append(m.(*wire.Routed).Path, bytes.Repeat([]byte{0xff}, 12)...)
	equal(t, m, typicalEnvelope())
}
