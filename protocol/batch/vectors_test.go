package batch_test

import (
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
)

// TestVectors runs testdata/vectors, the test vectors for other implementations
// (docs/protocol/README.md §4.7). Objects are given by name; the GUID is the hash of the name.
//
//	build roots=2          input: one object per line; prints the tries and the header payload
//	cut keep=a/0,b/1       prints the batch pruned to these objects and salts
//	open salt=0 [count=3]  input: a packed list in hex; prints the objects that it proves
//
// Every header has network "main", application "files", server H("server"), generation 1795219200,
// counter 7 and a lifetime of 3600 s.
func TestVectors(t *testing.T) {
	v := &vectors{t: t, names: map[idspace.ID]string{}}
	datadriven.RunTest(t, "testdata/vectors", v.run)
}

type vectors struct {
	t     *testing.T
	names map[idspace.ID]string
	whole *batch.Part
}

func (v *vectors) run(t *testing.T, d *datadriven.TestData) string {
	v.t = t
	switch d.Cmd {
	case "build":
		return v.build(d)
	case "cut":
		return v.cut(d)
	case "open":
		return v.open(d)
	}
	d.Fatalf(t, "unknown command %s", d.Cmd)
	return ""
}

func (v *vectors) build(d *datadriven.TestData) string {
	var guids []idspace.ID
	for name := range strings.Lines(d.Input) {
		name = strings.TrimSpace(name)
		guids = append(guids, idspace.Hash([]byte(name)))
		v.names[guids[len(guids)-1]] = name
	}
	var roots int
	d.ScanArgs(v.t, "roots", &roots)
	whole, err := batch.Build(idspace.Hex, guids, roots)
	if err != nil {
		return err.Error()
	}
	v.whole = whole
	return v.print(whole) + fmt.Sprintf("header %x\n", v.payload())
}

func (v *vectors) payload() []byte {
	server := idspace.Hash([]byte("server"))
	rec := &wire.BatchRecord{
		Network: "main", App: "files", Server: server[:], Generation: 1795219200, Counter: 7, TtlS: 3600,
	}
	v.whole.Commit(rec)
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(rec)
	if err != nil {
		v.t.Fatal(err)
	}
	return payload
}

func (v *vectors) print(p *batch.Part) string {
	var b strings.Builder
	for salt, list := range p.Lists() {
		fmt.Fprintf(&b, "salt %d\n", salt)
		b.WriteString(p.Trie(salt))
		fmt.Fprintf(&b, "root %x\nlist %x\n", header(p).Root(salt), list)
	}
	if p.Lists() == nil {
		for l := range p.Leaves() {
			fmt.Fprintf(&b, "salt %d   key %v\n", l.Salt, l.Key)
		}
	}
	return b.String()
}

func (v *vectors) cut(d *datadriven.TestData) string {
	kept := map[string]bool{}
	for _, arg := range d.CmdArgs {
		for _, name := range arg.Vals {
			kept[name] = true
		}
	}
	cut := v.whole.Cut(func(l batch.Leaf) bool { return kept[fmt.Sprintf("%s/%d", v.names[l.GUID], l.Salt)] })
	return v.print(cut)
}

func (v *vectors) open(d *datadriven.TestData) string {
	rec, err := (&wire.SignedRecord{PayloadType: []byte(wire.BatchKind), Payload: v.payload()}).Batch()
	if err != nil {
		v.t.Fatal(err)
	}
	if d.HasArg("count") {
		d.ScanArgs(v.t, "count", &rec.Count)
	}
	var salt int
	d.ScanArgs(v.t, "salt", &salt)
	list, err := hex.DecodeString(strings.Join(strings.Fields(d.Input), ""))
	if err != nil {
		d.Fatalf(v.t, "%v", err)
	}
	lists := make([][]byte, rec.Salts())
	lists[salt] = list
	p, err := batch.Open(idspace.Hex, rec, lists)
	if err != nil {
		return err.Error()
	}
	var names []string
	for l := range p.Leaves() {
		names = append(names, fmt.Sprintf("%s/%d", v.names[l.GUID], l.Salt))
	}
	return strings.Join(names, " ")
}
