package wire_test

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// serverRecords returns the node record of a server with the given public key, and the record of
// one of its objects.
func serverRecords(key string) (server, pointer *wire.SignedRecord) {
	id := idspace.Hash(wire.PeerOf([]byte(key)))
	sign := func(kind wire.RecordKind, m proto.Message) *wire.SignedRecord {
		return &wire.SignedRecord{PublicKey: []byte(key), PayloadType: []byte(kind), Payload: pack(m), Signature: make([]byte, 64)}
	}
	return sign(wire.NodeKind, &wire.NodeRecord{Network: "main"}),
		sign(wire.BatchKind, &wire.BatchRecord{Network: "main", App: "app", Server: id[:], Generation: 7, Guid: id20})
}

func TestShortRecordsAreRestoredByDecode(t *testing.T) {
	server, pointer := serverRecords("a public key of a usual size ........")
	_, foreign := serverRecords("another")
	laid := []*wire.Laid{{Pointer: pointer, Roots: 4}, {Pointer: foreign, Salt: 1, Roots: 4}, {Pointer: record, Roots: 4}}
	parts := []*wire.BatchPart{{Header: pointer}}
	for name, m := range map[string]*wire.Deposit{
		"with the server's record": {Server: server, Pulse: pulse, Laid: laid, Parts: parts},
		"with a reference to it":   {Ref: make([]byte, 8), Pulse: pulse, Laid: laid, Parts: parts},
	} {
		short := wire.Short(m)
		got, _ := roundTrip(t, short)
		equal(t, got, m)
		if saved := proto.Size(m) - proto.Size(short); saved < 100 {
			t.Errorf("%s: only %d bytes shorter", name, saved)
		}
	}
}

func TestShortRecordsRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := rapid.OneOf(messages[wire.KindDeposit], messages[wire.KindOffer]).Draw(t, "message")
		got, _ := roundTrip(t, wire.Short(m))
		equal(t, got, m)
		p := bodies["Publish"].Draw(t, "publish").(*wire.Publish)
		gotPublish, err := wire.Unpack(wire.Pack(p.Brief()), new(wire.Publish))
		if err != nil {
			t.Fatal(err)
		}
		equal(t, gotPublish, p)
		r := bodies["LocateReply"].Draw(t, "answer").(*wire.LocateReply)
		gotReply, err := wire.Unpack(wire.Pack(r.Brief()), new(wire.LocateReply))
		if err != nil {
			t.Fatal(err)
		}
		equal(t, gotReply, r)
	})
}
