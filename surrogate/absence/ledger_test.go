package absence

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const forever = 1000 * time.Hour

var values = Storage{TTL: 48 * time.Hour, Copies: 3, CatchUp: 45 * time.Second}

// A node drives a Ledger. Its members have the numbers from 1.
type node struct {
	*Ledger
	now      mono.Time
	count    int
	standing Standing
}

func idOf(i int) idspace.ID { return idspace.ID{1, byte(i >> 8), byte(i)} }

func ids(n int) (all []idspace.ID) {
	for i := range n {
		all = append(all, idOf(i+1))
	}
	return all
}

// join returns a node that has just joined the given number of members.
func join(members int, cfg Config, s Standing) *node {
	n := &node{now: mono.Time(time.Hour), standing: s}
	cfg.Space, cfg.Self = idspace.Hex, idspace.ID{0x80}
	cfg.Reached, cfg.Standing = func() int { return n.count }, func() Standing { return n.standing }
	n.Ledger = New(cfg)
	for i := range members {
		n.meet(i + 1)
	}
	n.OnJoined(n.now, func(id idspace.ID) bool { return slices.Contains(ids(members), id) })
	return n
}

func young(members int) *node   { return join(members, Config{}, Standing{}) }
func settled(members int) *node { return young(members).wait(time.Hour) }

func restarted(back, saved int, stale ...idspace.ID) *node {
	return join(back, Config{Saved: ids(saved), Stale: stale}, Standing{})
}

func (n *node) wait(d time.Duration) *node {
	n.now = n.now.Add(d)
	return n
}

func (n *node) each(members []int, change int, event func(idspace.ID)) *node {
	for _, i := range members {
		n.count += max(change, 0)
		event(idOf(i))
		n.count += min(change, 0)
	}
	return n
}

func (n *node) meet(i ...int) *node {
	return n.each(i, 1, func(id idspace.ID) { n.OnReached(n.now, id) })
}
func (n *node) lose(i ...int) *node {
	return n.each(i, -1, func(id idspace.ID) { n.OnLost(n.now, id, n.now) })
}
func (n *node) leave(i ...int) *node {
	return n.each(i, -1, func(id idspace.ID) { n.OnLeft(n.now, id) })
}
func (n *node) unlink(i ...int) *node {
	return n.each(i, -1, func(id idspace.ID) { n.OnUnlinked(n.now, id) })
}
func (n *node) close(i ...int) *node  { return n.lose(i...).each(i, 0, n.OnStopped) }
func (n *node) forget(i ...int) *node { return n.each(i, 0, n.Forget) }
func (n *node) refuse(i ...int) *node {
	return n.each(i, 0, n.OnRefused)
}

// Each doubt holds until the last instant of its time, and no longer.
func TestDoubts(t *testing.T) {
	for name, c := range map[string]struct {
		*node
		doubt            Doubt
		pointers, values time.Duration
	}{
		"first node":                 {young(0), None, 0, 0},
		"all have left":              {settled(3).leave(1, 2, 3), None, 0, 0},
		"one of three lost":          {settled(2).lose(1), None, 0, 0},
		"two of five lost":           {settled(4).lose(1, 2), None, 0, 0},
		"two of four lost":           {settled(3).lose(1, 2), Minority, PartitionTime, PartitionTime},
		"lost in turn":               {settled(3).lose(1).wait(MoveTime).lose(2), None, 0, 0},
		"lost in quick turn":         {settled(3).lose(1).wait(MoveTime - 1).lose(2), Minority, PartitionTime - MoveTime + 1, PartitionTime - MoveTime + 1},
		"one lost, the other left":   {settled(2).lose(1).wait(MoveTime).leave(2), None, 0, 0},
		"a minority shrinks":         {settled(3).lose(1, 2).wait(time.Minute).leave(3), Isolated, IsolationTime - time.Minute, IsolationTime - time.Minute},
		"last of three":              {settled(2).lose(1, 2), Isolated, IsolationTime, IsolationTime},
		"last of four":               {settled(3).lose(1, 2, 3), Isolated, IsolationTime, values.TTL},
		"lost while catching up":     {young(1).wait(values.CatchUp - 1).lose(1), Isolated, IsolationTime, values.TTL},
		"lost after catching up":     {young(1).wait(values.CatchUp).lose(1), Isolated, IsolationTime, IsolationTime},
		"two have closed":            {settled(2).close(1, 2), None, 0, 0},
		"three have closed":          {settled(3).close(1, 2, 3), Isolated, 0, values.TTL},
		"the lost are removed":       {settled(3).lose(1, 2, 3).forget(1, 2, 3), None, 0, 0},
		"the lost are replaced":      {settled(2).lose(1, 2).meet(3, 4), None, 0, 0},
		"a firewall rejects":         {settled(1).lose(1).refuse(1), Isolated, IsolationTime, IsolationTime},
		"visitors":                   {settled(0).meet(1, 2, 3).wait(VisitTime-1).lose(1, 2, 3), None, 0, 0},
		"a longer stay":              {settled(0).meet(1).wait(VisitTime).lose(1), Isolated, IsolationTime, IsolationTime},
		"started together":           {young(0).wait(VisitTime).meet(1).lose(1), Isolated, IsolationTime, IsolationTime},
		"a visit just after that":    {young(0).wait(VisitTime + 1).meet(1).lose(1), None, 0, 0},
		"a visit in an outage":       {settled(1).lose(1).wait(time.Minute).meet(2).lose(2), Isolated, IsolationTime - time.Minute, IsolationTime - time.Minute},
		"a flapping link":            {settled(1).lose(1).meet(1).lose(1), Isolated, IsolationTime, IsolationTime},
		"a partition heals":          {settled(1).lose(1).wait(time.Hour).meet(1), Merging, MoveTime, MoveTime},
		"the lost one joins":         {settled(1).lose(1).wait(time.Minute).meet(1).forget(1), None, 0, 0},
		"it returns to a majority":   {settled(2).lose(1).wait(time.Minute).meet(1), None, 0, 0},
		"restart":                    {restarted(3, 3), None, 0, 0},
		"restart, one is late":       {restarted(2, 3).meet(3), Merging, HandOverTime, HandOverTime},
		"restart, one is very late":  {restarted(2, 3).wait(FoundingTime).meet(3), None, 0, 0},
		"restart, two founders":      {restarted(0, 1).meet(1), Merging, MoveTime, MoveTime},
		"restart, an abandoned join": {restarted(3, 3).wait(FoundingTime - 1).unlink(3), Merging, MoveTime, MoveTime},
		"a later unlink":             {restarted(3, 3).wait(FoundingTime).unlink(3), None, 0, 0},
		"restart, alone":             {restarted(0, 1), Alone, PartitionTime, values.TTL},
		"restart, the other is off":  {restarted(0, 1).refuse(1), Alone, 0, values.TTL},
		"restart of a survivor":      {restarted(0, 1, idOf(1)), Alone, PartitionTime, PartitionTime},
		"restart of a minority":      {restarted(1, 3), Minority, PartitionTime, PartitionTime},
		"restart after visitors":     {restarted(1, 3, idOf(2), idOf(3)), None, 0, 0},
		"restart among many":         {restarted(2*SavedPerSide, 32), None, 0, 0},
		"no seed":                    {join(1, Config{}, Standing{NoSeed: true}), NoSeed, PartitionTime, PartitionTime},
		"no seed, standalone":        {join(0, Config{}, Standing{NoSeed: true, Standalone: true}), NoSeed, forever, forever},
		"no seed, but a member":      {join(1, Config{}, Standing{NoSeed: true, Standalone: true}), NoSeed, time.Minute, time.Minute},
		"a new seed founds":          {join(0, Config{}, Standing{NewSeed: true}), NewOverlay, FoundingTime, FoundingTime},
		"a new seed joins":           {join(1, Config{}, Standing{NewSeed: true}), None, 0, 0},
		"a standalone seed founds":   {join(0, Config{}, Standing{NewSeed: true, Standalone: true}), None, 0, 0},
		"outage":                     {join(1, Config{}, Standing{Interim: true}), Interim, forever, forever},
		"after an outage":            {join(1, Config{}, Standing{InterimAt: mono.Time(time.Hour)}), Interim, MoveTime, MoveTime},
		"dialing":                    {join(1, Config{}, Standing{Dialing: true}), Restarted, forever, forever},
		"after dialing":              {join(1, Config{}, Standing{DialingAt: mono.Time(time.Hour)}), Restarted, HandOverTime, HandOverTime},
	} {
		for stored, d := range map[Storage]time.Duration{{}: c.pointers, values: c.values} {
			after := func(d time.Duration) Doubt { return c.Doubt(c.now.Add(d), Query{Stored: stored}) }
			if d > 0 && (after(0) != c.doubt || after(d-1) != c.doubt) {
				t.Errorf("%s, TTL %v: the node %v, and just before %v it %v", name, stored.TTL, after(0), d, after(d-1))
			}
			if d < forever && after(d) != None {
				t.Errorf("%s, TTL %v: after %v, the node %v", name, stored.TTL, d, after(d))
			}
		}
	}
}

// A call to all members is in doubt only if some may run out of reach.
func TestDoubtsAboutMembers(t *testing.T) {
	paused := settled(3)
	paused.OnPaused(paused.now, time.Minute)
	for name, c := range map[string]struct {
		*node
		doubt Doubt
	}{
		"first node":                {young(0), None},
		"a new seed founds":         {join(0, Config{}, Standing{NewSeed: true}), None},
		"all have left":             {settled(3).leave(1, 2, 3), None},
		"all have closed":           {settled(3).close(1, 2, 3), None},
		"two of five lost":          {settled(4).lose(1, 2), None},
		"after a pause":             {paused, None},
		"dialing":                   {join(1, Config{}, Standing{Dialing: true}), None},
		"restart, one is late":      {restarted(2, 4).meet(3), None},
		"restart of a survivor":     {restarted(0, 1, idOf(1)), None},
		"restart, the other is off": {restarted(0, 1).refuse(1), None},
		"restart, alone":            {restarted(0, 1), Alone},
		"a dialing minority":        {join(1, Config{Saved: ids(3)}, Standing{Dialing: true}), Minority},
		"two of four lost":          {settled(3).lose(1, 2), Minority},
		"last of three":             {settled(2).lose(1, 2), Isolated},
		"a partition half healed":   {settled(3).lose(1, 2, 3).wait(time.Minute).meet(1, 2), Merging},
		"a partition healed":        {settled(3).lose(1, 2, 3).wait(time.Minute).meet(1, 2, 3), None},
		"no seed":                   {join(0, Config{}, Standing{NoSeed: true}), NoSeed},
		"outage":                    {join(1, Config{}, Standing{Interim: true}), Interim},
	} {
		if got := c.Doubt(c.now, Query{Members: true}); got != c.doubt {
			t.Errorf("%s: the node %v", name, got)
		}
	}
}

// A node that is cut off loses its neighbors one by one.
func TestFirstLossNeedsAWitness(t *testing.T) {
	n := settled(4)
	n.OnSuspect()
	n.lose(1)
	if own, root := n.Doubt(n.now, Query{Requester: true}), n.Doubt(n.now, Query{}); own != Silence || root != None {
		t.Errorf("the requester %v, and a root %v", own, root)
	}
	n.OnHeard()
	if d := n.Doubt(n.now, Query{Requester: true}); d != None {
		t.Errorf("after a message, the node %v", d)
	}
}

func TestFormerNeighbors(t *testing.T) {
	n := settled(2).leave(1).meet(3).lose(3, 2)
	for i, want := range map[int]Former{1: Stale, 2: Expected, 3: Visitor} {
		if got := n.Former(n.now, idOf(i)); got != want {
			t.Errorf("node %d: %d, want %d", i, got, want)
		}
	}
	if got := n.Former(n.now.Add(IsolationTime), idOf(2)); got != Stale {
		t.Errorf("for the last survivor: %d", got)
	}
}

func TestPeersCannotExceedTheBounds(t *testing.T) {
	n := settled(0)
	n.OnFounded(n.now, forever)
	for i := range maxEntries + 1 {
		n.meet(i).lose(1000+i).OnDeath(n.now, idOf(i))
	}
	if n.NewFor(n.now) != FoundingTime || len(n.missing) != maxEntries || len(n.deaths) != maxEntries || len(n.arrivals) != maxEntries {
		t.Errorf("new for %v; %d missing, %d deaths, %d arrivals", n.NewFor(n.now), len(n.missing), len(n.deaths), len(n.arrivals))
	}
	if unknown := Silence + 1; unknown.Lasts() || Explain(None, unknown) != "a root cannot tell" {
		t.Errorf("a later release's doubt: %q", Explain(None, unknown))
	}
}
