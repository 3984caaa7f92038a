package surrogate_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"pgregory.net/rapid"
)

// A client sends each request to the router with the smallest surrogate distance δ to the key. The
// client is the root only of its own ID.
func TestClientRoutesToClosestRouter(t *testing.T) {
	checkScenarios(t, func(t *rapid.T, s *scenario) {
		s.tables.Client = true
		slow := newReference(s.tables, s.skip)
		slow.leaves = nil
		var able []idspace.ID
		for _, n := range slow.inMap {
			if slow.usable(n.ID) {
				able = append(able, n.ID)
			}
		}
		hop := s.tables.Next(s.key, s.skip)
		switch {
		case s.key == s.tables.Self:
			if hop.Rule != wire.Rule_RULE_ROOT {
				t.Fatalf("request for the client's own ID is forwarded: %+v", hop)
			}
		case len(able) == 0:
			if !hop.Wait {
				t.Fatalf("hop without a usable router = %+v, want Wait", hop)
			}
		case hop.To != surrogate.Root(s.tables.Space, able, s.key) || hop.Rule != wire.Rule_RULE_CLIENT:
			t.Fatalf("hop = %+v, want the closest of %v", hop, able)
		}
	})
}
