package wire_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Understands must be true only for the features that a node record advertises. The test uses
// unassigned feature bits. An empty record stands for the first release, which advertises no
// features.
func TestNodeRecordUnderstands(t *testing.T) {
	const supported, unsupported = wire.Feature(1) << 40, wire.Feature(1) << 41
	packed, err := proto.Marshal(&wire.NodeRecord{Network: "main", Features: uint64(supported)})
	if err != nil {
		t.Fatal(err)
	}
	r, err := (&wire.SignedRecord{PublicKey: []byte("key"), PayloadType: []byte(wire.NodeKind), Payload: packed}).Node()
	if err != nil {
		t.Fatal(err)
	}
	if !r.Understands(supported) || r.Understands(unsupported) || r.Understands(supported|unsupported) || new(wire.NodeRecord).Understands(supported) {
		t.Errorf("features %b", r.Features)
	}
}
