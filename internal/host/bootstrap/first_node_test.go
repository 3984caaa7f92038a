package bootstrap

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

func TestOnlyJoinersFoundAnOverlay(t *testing.T) {
	const join = wire.BodyKind_BODY_JOIN
	ids := testIDs(1, 2)
	for m, want := range map[wire.Message]bool{
		&wire.Hello{}:                                                           false,
		&wire.Beacon{Use: wire.Use_USE_LEAF}:                                    false,
		&wire.Beacon{Client: true}:                                              true,
		&wire.Routed{BodyKind: wire.BodyKind_BODY_SELF_PROBE}:                   false,
		&wire.Routed{BodyKind: join, Reply: true}:                               false,
		&wire.Routed{BodyKind: join, Path: ids[0][:]}:                           true,
		&wire.Routed{BodyKind: join, Path: slices.Concat(ids[0][:], ids[1][:])}: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := startNode(t, new(fakeSource).lookup)
			n.FoundOnContact(func() {})
			n.Received(m)
			if err := n.join(); n.created != want {
				t.Errorf("%T %v: created = %v, error = %v", m, m, n.created, err)
			}
			// A Join with seeds must still learn that it has to merge.
			if err := n.join(1); err != nil || n.Contacted() != want || n.Founded() != want {
				t.Errorf("%T %v: contacted = %v, founded = %v, error = %v", m, m, n.Contacted(), n.Founded(), err)
			}
		})
	}
}
