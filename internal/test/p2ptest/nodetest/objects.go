package nodetest

import (
	"fmt"
	"testing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Object returns the GUID of a numbered object.
func Object(i int) tapestry.GUID { return idspace.Hash(fmt.Appendf(nil, "object %d", i)) }

// GUIDs returns count distinct GUIDs, the same in every call.
func GUIDs(count int) (all []tapestry.GUID) {
	for i := range count {
		all = append(all, tapestry.GUIDFromBytes(fmt.Appendf(nil, "kept %d", i)))
	}
	return all
}

// NamedGUIDs returns count distinct GUIDs that depend on the first letter of name.
func NamedGUIDs(name string, count int) (gs []tapestry.GUID) {
	for i := range count {
		gs = append(gs, tapestry.GUIDFromBytes([]byte{byte(i), byte(i >> 8), name[0]}))
	}
	return gs
}

// Replicas returns the servers of g that n locates.
func Replicas(t *testing.T, n *tapestry.Node, g tapestry.GUID, opts ...tapestry.LocateOption) (ids []tapestry.ID, err error) {
	t.Helper()
	for r, e := range n.LocateObject(t.Context(), g, App, opts...) {
		if e != nil {
			return ids, e
		}
		ids = append(ids, r.ID)
	}
	return ids, nil
}

// CheckAllReachable publishes an object on each of the Greeters, and checks that every node can
// send a message to it.
func CheckAllReachable(t *testing.T, nodes []*tapestry.Node) {
	for i, n := range nodes {
		g := Object(i)
		if err := n.PublishObject(t.Context(), g, "greeter"); err != nil {
			t.Errorf("host %d: %v", i, err)
		}
		for k, from := range nodes {
			if _, err := from.RouteToObject(t.Context(), g, "greeter", nil); err != nil {
				t.Errorf("from host %d to the object of %d: %v", k, i, err)
			}
		}
	}
}
