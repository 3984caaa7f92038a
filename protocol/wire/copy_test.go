package wire_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Routed.Copy lists the fields by hand. This test fails if a new field is missing there, because
// forwarding would drop it.
func TestRoutedCopyHasEveryField(t *testing.T) {
	m := &wire.Routed{Notes: []*wire.HopNote{{Level: 1}}}
	fields := m.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		switch f := fields.Get(i); {
		case f.IsList(): // Notes, the only list, is set above
		case f.Kind() == protoreflect.BytesKind:
			m.ProtoReflect().Set(f, protoreflect.ValueOfBytes([]byte{byte(i + 1)}))
		case f.Kind() == protoreflect.BoolKind:
			m.ProtoReflect().Set(f, protoreflect.ValueOfBool(true))
		case f.Kind() == protoreflect.EnumKind:
			m.ProtoReflect().Set(f, protoreflect.ValueOfEnum(1))
		case f.Kind() == protoreflect.Uint32Kind:
			m.ProtoReflect().Set(f, protoreflect.ValueOfUint32(uint32(i+1)))
		default:
			m.ProtoReflect().Set(f, protoreflect.ValueOfUint64(uint64(i+1)))
		}
	}
	if c := m.Copy(); !proto.Equal(c, m) {
		t.Errorf("a copy of\n%v\nis\n%v", m, c)
	}
}
