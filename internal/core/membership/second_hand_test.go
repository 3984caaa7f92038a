package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// know makes a node known that was not probed yet.
func (c *correspondent) know(name string) idspace.ID {
	_, _ = c.member.note(c, envtest.Node(name, 1))
	return c.ID(name)
}

// asks reports whether a known node comes to the gate.
func (c *correspondent) asks(id idspace.ID) bool {
	c.member.consider(c, id)
	_, asked := c.member.gate.probing[id]
	return asked
}

// Among nodes that live for two minutes, a node that was not named for a while is not worth a
// probe.
func TestHearsayFades(t *testing.T) {
	for _, x := range []struct {
		life, ago time.Duration
		again     bool // it is named again, just now
		asked     bool
	}{
		{life: 0, ago: time.Hour, asked: true}, // how long neighbors live is not known yet
		{life: 2 * time.Minute, ago: 20 * time.Second, asked: true},
		{life: 2 * time.Minute, ago: 40 * time.Second, asked: false},
		{life: 2 * time.Minute, ago: 40 * time.Second, again: true, asked: true},
		{life: 10 * time.Minute, ago: 40 * time.Second, asked: true},
		{life: time.Hour, ago: time.Hour, asked: true},
	} {
		c := newCorrespondent(t)
		amy := c.know("amy")
		c.links.SetLifetime(x.life)
		c.Pass(x.ago)
		if x.again {
			c.member.noteSaid(c, c.member.known.find(amy), wire.Coord{})
		}
		if got := c.asks(amy); got != x.asked {
			t.Errorf("%+v: asked: %v", x, got)
		}
	}
}

// Without a node in some of its holes this node would take itself for a root that it is not. Such
// a node is always worth a probe.
func TestHearsayIsAskedAboutWhereRootsDependOnIt(t *testing.T) {
	c := newCorrespondent(t)
	var names []string
	for i := range 300 {
		names = append(names, fmt.Sprint("node ", i))
	}
	slices.SortFunc(names, func(a, b string) int {
		return idspace.Compare(idspace.Clockwise(c.Self, c.ID(a)), idspace.Clockwise(c.Self, c.ID(b)))
	})
	for _, name := range slices.Concat(names[:4], names[296:]) { // the leaf set
		c.meet(name)
	}
	c.links.SetLifetime(2 * time.Minute)
	var sole []idspace.ID
	for _, name := range names[4:296] {
		if id := c.know(name); c.member.want(id) == wire.Use_USE_SOLE {
			sole = append(sole, id)
		}
	}
	c.Pass(time.Minute)
	needed := 0
	for _, id := range sole {
		clear(c.member.gate.probing)
		stands := c.member.wouldBeWrongRoot(id)
		if c.asks(id) != stands {
			t.Fatalf("root in its place: %v; asked: %v", stands, !stands)
		}
		if stands {
			needed++
		}
	}
	if needed == 0 || needed == len(sole) {
		t.Fatalf("%d of %d are needed for roots: this shows nothing", needed, len(sole))
	}
}
