package membership

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Others may claim that this node had a higher generation. It goes above one only if it has itself
// signed a record of it.
func TestOnlyAnOwnRecordRaisesTheGeneration(t *testing.T) {
	const raised = "*env.Outlived"
	c := newCorrespondent(t, "amy")
	amy := c.ID("amy")
	c.Drain()
	c.member.OnHello(c, amy, &wire.Hello{KnownGeneration: 1 << 60})
	c.member.OnRecords(c, amy, &wire.Records{Records: []*wire.SignedRecord{
		envtest.Seal(wire.NodeKind, "amy", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("amy"), Generation: 1 << 60}),
		envtest.Node("me", 9), // of the present generation
	}})
	if out := c.Drain(); strings.Contains(out, raised) {
		t.Errorf("on hearsay: %s", out)
	}
	c.member.OnRecords(c, amy, &wire.Records{Records: []*wire.SignedRecord{
		envtest.Seal(wire.NodeKind, "me", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("me"), Generation: 7}),
	}})
	if out := c.Drain(); !strings.Contains(out, raised) {
		t.Errorf("of an own record: %s", out)
	}
	if own := c.member.Known(c.Self); own.Generation != 1 {
		t.Errorf("its record is of generation %d before the world has signed another", own.Generation)
	}
}
