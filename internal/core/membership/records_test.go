package membership

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A peer may claim that this node once had a higher generation. The node raises its generation only
// if it sees a record of that generation with its own signature.
func TestGenerationRaisedOnlyByOwnRecord(t *testing.T) {
	const raised = "*env.StaleGeneration"
	c := newExchangeFixture(t, "amy")
	amy := c.ID("amy")
	c.Drain()
	c.member.OnHello(c, amy, &wire.Hello{KnownGeneration: 1 << 60})
	c.member.OnRecords(c, amy, &wire.Records{Records: []*wire.SignedRecord{
		envtest.Seal(wire.NodeKind, "amy", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("amy"), Generation: 1 << 60}),
		envtest.Node("me", 9), // own record, but of the current generation
	}})
	if out := c.Drain(); strings.Contains(out, raised) {
		t.Errorf("generation raised on a peer's claim: %s", out)
	}
	c.member.OnRecords(c, amy, &wire.Records{Records: []*wire.SignedRecord{
		envtest.Seal(wire.NodeKind, "me", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("me"), Generation: 7}),
	}})
	if out := c.Drain(); !strings.Contains(out, raised) {
		t.Errorf("generation not raised by the node's own record: %s", out)
	}
	if own := c.member.Known(c.Self); own.Generation != 1 {
		t.Errorf("own generation = %d before the host signed a new record, want 1", own.Generation)
	}
}
