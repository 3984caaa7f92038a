package wire_test

import (
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// These golden files record the wire format of release 0.11.0 (commit a823e0a1): its schema, and
// messages of each kind as encoded and decoded by that release. Never regenerate them from later
// code. A change that fails these tests breaks compatibility with nodes of that release
// (docs/protocol/README.md §9).
const (
	releaseSchema   = "testdata/release-schema.txt"
	releaseMessages = "testdata/release-messages.txt"
)

// TestSchemaKeepsReleasedFields checks that every field and enum value of the release is
// still in the schema.
func TestSchemaKeepsReleasedFields(t *testing.T) {
	today := schema()
	for line := range strings.Lines(readFile(t, releaseSchema)) {
		if line = strings.TrimSuffix(line, "\n"); !slices.Contains(today, line) {
			t.Errorf("wire.proto has lost or changed: %s", line)
		}
	}
}

// Each message of the release must decode to the same fields, and encode to the same bytes,
// as it did in that release.
func TestReleasedMessagesRoundTrip(t *testing.T) {
	lines := strings.Split(strings.TrimSuffix(readFile(t, releaseMessages), "\n"), "\n")
	seen := map[string]bool{}
	for ; len(lines) >= 2; lines = lines[2:] {
		name, digits, _ := strings.Cut(lines[0], " ")
		seen[name] = true
		packed, err := hex.DecodeString(digits)
		if err != nil {
			t.Fatal(err)
		}
		m, again, err := reencode(name, packed)
		if err != nil {
			t.Errorf("%s cannot be read: %v", name, err)
			continue
		}
		if got := "\t" + dumpFields(m); got != lines[1] {
			t.Errorf("%s is read as\n%s\nand was\n%s", name, got, lines[1])
		}
		if hex.EncodeToString(again) != digits {
			t.Errorf("%s is sent as\n%x\nand was\n%s", name, again, digits)
		}
	}
	for _, k := range wire.Kinds() {
		if k <= wire.KindSlice && !seen[k.String()] {
			t.Errorf("no message of kind %v", k)
		}
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// reencode decodes packed and encodes it again. Depending on name, packed is a record payload, a
// routed body, a StreamHello or a frame without its length prefix.
func reencode(name string, packed []byte) (m proto.Message, again []byte, err error) {
	switch name {
	case "NodeRecord", "BatchRecord", "MessageRecord":
		return reencodeRecord(name, packed)
	case "StreamHello":
		m = new(wire.StreamHello)
		err = proto.Unmarshal(packed, m)
	}
	if m != nil || err != nil {
		return m, pack(m), err
	}
	if b := newBody(name); b != nil {
		_, err = wire.Unpack(packed, b)
		return b, pack(b), err
	}
	frame, err := wire.Decode(packed)
	if err != nil {
		return nil, nil, err
	}
	again, err = wire.AppendFrame(nil, frame)
	return frame, again[len(again)-len(packed):], err
}

func reencodeRecord(name string, payload []byte) (m proto.Message, again []byte, err error) {
	r := &wire.SignedRecord{PublicKey: []byte("key"), Payload: payload}
	switch name {
	case "NodeRecord":
		r.PayloadType = []byte(wire.NodeKind)
		m, err = r.Node()
	case "BatchRecord":
		r.PayloadType = []byte(wire.BatchKind)
		m, err = r.Batch()
	case "MessageRecord":
		r.PayloadType = []byte(wire.OriginKind)
		m, err = r.Origin()
	}
	return m, pack(m), err
}

func newBody(name string) wire.Body {
	if generator := bodies[name]; generator != nil {
		return generator.Example(1).ProtoReflect().New().Interface().(wire.Body)
	}
	return nil
}

// schema returns one line for every field and enum value in wire.proto.
func schema() (lines []string) {
	file := new(wire.Frame).ProtoReflect().Descriptor().ParentFile()
	for i := range file.Messages().Len() {
		m := file.Messages().Get(i)
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			of := ""
			if f.Message() != nil {
				of = " " + string(f.Message().Name())
			} else if f.Enum() != nil {
				of = " " + string(f.Enum().Name())
			}
			lines = append(lines, fmt.Sprintf("%s %d %s %v %v%s", m.Name(), f.Number(), f.Name(), f.Cardinality(), f.Kind(), of))
		}
	}
	for i := range file.Enums().Len() {
		e := file.Enums().Get(i)
		for j := range e.Values().Len() {
			lines = append(lines, fmt.Sprintf("%s %d %s", e.Name(), e.Values().Get(j).Number(), e.Values().Get(j).Name()))
		}
	}
	return lines
}

func refsIn(packed []byte) (refs []wire.Ref) {
	for _, r := range wire.Refs(packed) {
		refs = append(refs, r)
	}
	return refs
}

// dumpFields formats the populated fields of m by field number, followed by the decoded contents of
// some fields that have a custom encoding.
func dumpFields(m proto.Message) string {
	var b strings.Builder
	printFields(&b, m.ProtoReflect())
	switch m := m.(type) {
	case *wire.Leave:
		fmt.Fprintf(&b, " refs %x", refsIn(m.Refs))
	case *wire.LeafSet:
		fmt.Fprintf(&b, " refs %x", refsIn(m.Refs))
	case *wire.Beacon:
		fmt.Fprintf(&b, " at %.3g", wire.CoordIn(m.Coord).Point())
	case *wire.Refresh:
		fmt.Fprintf(&b, " branches %+v dead %x", wire.Branches(m.Branches), wire.ServerRefs(m.Dead))
	case *wire.RefreshReply:
		fmt.Fprintf(&b, " differ %x", wire.BranchNames(m.Differ))
	case *wire.Placed:
		fmt.Fprintf(&b, " missing %x", wire.Prints(m.Missing))
	}
	return b.String()
}

func printFields(b *strings.Builder, m protoreflect.Message) {
	b.WriteString("{")
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if !m.Has(f) {
			continue
		}
		fmt.Fprintf(b, " %d:", f.Number())
		if !f.IsList() {
			printValue(b, f, m.Get(f))
			continue
		}
		for j := range m.Get(f).List().Len() {
			printValue(b, f, m.Get(f).List().Get(j))
		}
	}
	b.WriteString(" }")
}

func printValue(b *strings.Builder, f protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch f.Kind() {
	case protoreflect.MessageKind:
		printFields(b, v.Message())
	case protoreflect.BytesKind:
		fmt.Fprintf(b, "<%x>", v.Bytes())
	case protoreflect.StringKind:
		fmt.Fprintf(b, "%q", v.String())
	default:
		fmt.Fprint(b, v.Interface())
	}
}
