package membership

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A peer may claim to have a newer record of this node. The node requests it, but never adopts it.
func TestNewerOwnRecordIsRequested(t *testing.T) {
	c := newExchangeFixture(t, "amy")
	amy, own := c.ID("amy"), c.member.Known(c.Self)
	c.Drain()
	for claim, want := range map[wire.Stamp]bool{
		{}: false, own: false, {Generation: 1 << 60}: true, {Generation: own.Generation, Version: own.Version + 1}: true,
	} {
		c.member.OnHello(c.fixture, amy, &wire.Hello{KnownGeneration: claim.Generation, KnownVersion: claim.Version})
		if out := c.Drain(); strings.Contains(strings.ToLower(out), "request") != want {
			t.Errorf("claim %v: got %q, want a request: %v", claim, out, want)
		}
	}
	c.member.OnRecords(c, amy, &wire.Records{Records: []*wire.SignedRecord{
		envtest.Seal(wire.NodeKind, "me", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("me"), Generation: 7}),
	}})
	if got := c.member.Known(c.Self); got != own {
		t.Errorf("own stamp = %v before the host signed a new record, want %v", got, own)
	}
}
