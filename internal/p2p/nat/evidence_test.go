package nat

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/network"
)

func TestReachabilityDecision(t *testing.T) {
	const unknown, public, private = network.ReachabilityUnknown, network.ReachabilityPublic, network.ReachabilityPrivate
	reached, missed := verdict{result: public, scope: privateScope}, verdict{result: private, scope: publicScope}
	for name, c := range map[string]struct {
		evidence
		want    network.Reachability
		suspect bool
	}{
		"nothing known":                   {evidence{}, unknown, false},
		"only the host says private":      {evidence{host: private}, unknown, true},
		"members on the LAN reach it":     {evidence{host: private, test: reached}, public, true},
		"forced public, but not reached":  {evidence{host: public, test: missed}, private, true},
		"behind a NAT, and untestable":    {evidence{untestable: true}, unknown, false},
		"the same, and the host confirms": {evidence{untestable: true, host: private}, private, true},
		"a quick test has failed":         {evidence{quickFailed: true}, private, true},
		"a thorough one has succeeded":    {evidence{quickFailed: true, test: reached}, public, false},
	} {
		if got := c.reachability(); got != c.want || c.isSuspect() != c.suspect {
			t.Errorf("%s: %v, suspect %v; want %v, %v", name, got, c.isSuspect(), c.want, c.suspect)
		}
	}
}
