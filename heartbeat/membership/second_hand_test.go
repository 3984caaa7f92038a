package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// addRecord stores the named node's record without probing the node.
func (c *exchangeFixture) addRecord(name string) idspace.ID {
	_, _ = c.member.candidates.note(c, RecordOf(name))
	return c.ID(name)
}

// probes offers node id to the member's tables, and reports whether the member started a probe of
// the node.
func (c *exchangeFixture) probes(id idspace.ID) bool {
	c.member.candidates.consider(c, id)
	_, asked := c.member.candidates.probing[id]
	return asked
}

// Under high churn, a node that no peer has recently reported alive is probably dead, and is not
// probed.
func TestReportsExpireUnderChurn(t *testing.T) {
	for _, x := range []struct {
		lifetime, ago time.Duration
		again         bool // the node is reported again just before the check
		asked         bool
	}{
		{lifetime: 0, ago: time.Hour, asked: true}, // lifetime not yet estimated
		{lifetime: 2 * time.Minute, ago: 20 * time.Second, asked: true},
		{lifetime: 2 * time.Minute, ago: 40 * time.Second, asked: false},
		{lifetime: 2 * time.Minute, ago: 40 * time.Second, again: true, asked: true},
		{lifetime: 10 * time.Minute, ago: 40 * time.Second, asked: true},
		{lifetime: time.Hour, ago: time.Hour, asked: true},
	} {
		c := newExchangeFixture(t)
		amy := c.addRecord("amy")
		c.links.SetLifetime(x.lifetime)
		c.Pass(x.ago)
		if x.again {
			c.member.known.noteReportedCoord(c, c.member.known.find(amy), wire.Coord{})
		}
		if got := c.probes(amy); got != x.asked {
			t.Errorf("%+v: probed = %v", x, got)
		}
	}
}

// A node that no peer has recently reported alive is normally not probed. It must be probed anyway
// if the member would otherwise wrongly act as root for that node's keys.
func TestExpiredReportProbedIfRootDependsOnIt(t *testing.T) {
	c := newExchangeFixture(t)
	var names []string
	for i := range 300 {
		names = append(names, fmt.Sprint("node ", i))
	}
	slices.SortFunc(names, func(a, b string) int {
		return idspace.Compare(idspace.Clockwise(c.Self, c.ID(a)), idspace.Clockwise(c.Self, c.ID(b)))
	})
	for _, name := range slices.Concat(names[:4], names[296:]) { // fill the leaf set
		c.addNeighbor(name)
	}
	c.links.SetLifetime(2 * time.Minute)
	var sole []idspace.ID
	for _, name := range names[4:296] {
		if id := c.addRecord(name); c.member.neighbors.want(id) == wire.Use_USE_SOLE {
			sole = append(sole, id)
		}
	}
	c.Pass(time.Minute)
	needed := 0
	for _, id := range sole {
		clear(c.member.candidates.probing)
		stands := c.member.neighbors.wouldBeWrongRoot(id)
		if c.probes(id) != stands {
			t.Fatalf("wouldBeWrongRoot = %v, but probed = %v", stands, !stands)
		}
		if stands {
			needed++
		}
	}
	if needed == 0 || needed == len(sole) {
		t.Fatalf("%d of %d candidates affect the root; the test needs both kinds", needed, len(sole))
	}
}
