package batch_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A whole list proves its objects after it has been sent, or persisted with any cache threshold.
func TestWholeListRoundTrips(t *testing.T) {
	for _, n := range []int{2, 7, 8, 129, 1000} {
		guids := make([]idspace.ID, n)
		for i := range guids {
			guids[i] = idspace.Hash(fmt.Append(nil, i))
		}
		built, err := batch.BuildWhole(idspace.Hex, guids)
		if err != nil {
			t.Fatal(err)
		}
		root := built.Root()
		header := &wire.BatchRecord{Count: uint32(n), Roots: root[:]}
		persisted := built.AppendWhole(nil)
		for name, open := range map[string]func() (*batch.CompactList, error){
			"persisted": func() (*batch.CompactList, error) { return batch.RestoreWhole(idspace.Hex, persisted) },
			"other threshold": func() (*batch.CompactList, error) {
				return batch.RestoreWhole(idspace.Hex, append([]byte{99}, persisted[1:]...))
			},
		} {
			l, err := open()
			if err != nil || !bytes.Equal(l.Packed(), built.Packed()) {
				t.Fatalf("%d objects, %s: the list differs: %v", n, name, err)
			}
			for i := range int32(n) {
				if _, err := batch.OpenSingle(idspace.Hex, header, 0, l.Prove([]int32{i})); err != nil {
					t.Fatalf("%d objects, %s: object %d: %v", n, name, i, err)
				}
			}
		}
		if _, err := batch.RestoreWhole(idspace.Hex, persisted[:len(persisted)-1]); err == nil {
			t.Errorf("%d objects: a truncated list is restored", n)
		}
	}
}
