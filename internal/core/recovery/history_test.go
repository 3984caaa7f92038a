package recovery_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// These are the documented times in which hosts that can reach each other end in one overlay. The
// shorter one holds if all have the same seeds.
const (
	sharedSeedsTime = 3 * time.Minute
	anySeedsTime    = 17 * time.Minute
)

// populate creates computers that are off, and gives them seeds. It returns the time in which they
// must settle.
func (n *network) populate() time.Duration {
	for i := range 2 + n.random.IntN(6) {
		c := &computer{index: i, addrs: []string{n.newAddress()}, natted: i > 1 && n.random.IntN(4) == 0, firewall: n.random.IntN(2) == 0}
		if n.random.IntN(3) == 0 {
			c.addrs = slices.Insert(c.addrs, n.random.IntN(2), deadFamily+c.addrs[0])
		}
		n.computers = append(n.computers, c)
		n.boot(c, true) // The lists of seeds need its ID.
		n.Crash(c.host)
	}
	common, shared := n.randomSeeds(), n.random.IntN(2) == 0
	for _, c := range n.computers {
		c.seeds = common
		if !shared {
			c.seeds = n.randomSeeds()
		}
	}
	if shared {
		return sharedSeedsTime
	}
	return anySeedsTime
}

func (n *network) pick() *computer { return n.computers[n.random.IntN(len(n.computers))] }

// randomSeeds returns up to four seeds: names and addresses, with and without IDs, some dead.
func (n *network) randomSeeds() (seeds []listedSeed) {
	for range n.random.IntN(5) {
		c := n.pick()
		s := listedSeed{address: c.addrs[n.random.IntN(len(c.addrs))]}
		if n.random.IntN(2) == 0 {
			s.id = c.host.ID()
		}
		switch n.random.IntN(5) {
		case 0:
			s.address, s.id[0] = n.newAddress(), s.id[1]
		case 1, 2:
			s.name = c
		}
		seeds = append(seeds, s)
	}
	return seeds
}

// fault changes one thing at random, and describes it.
func (n *network) fault() string {
	c := n.pick()
	switch kind := n.random.IntN(8); {
	case kind == 0:
		side := n.random.Uint64()
		n.Partition(func(place int) bool { return side>>place&1 == 0 })
		return fmt.Sprintf("partition %08b", side&0xff)
	case kind == 1:
		n.move(c)
		return fmt.Sprint("moves: ", c)
	case kind == 2 && c.index > 1:
		c.natted = !c.natted
		n.move(c)
		return fmt.Sprint("changes its network: ", c)
	case kind == 3:
		n.Crash(c.host)
		c.disk = disk{}
		n.start(c, n.random.IntN(2) == 0)
		return fmt.Sprint("loses its disk: ", c)
	case kind == 4 && c.runs():
		n.Crash(c.host)
		return fmt.Sprint("crashes: ", c)
	}
	n.Crash(c.host)
	n.start(c, false)
	return fmt.Sprint("restarts: ", c)
}

// move gives c a new address. Its connections migrate.
func (n *network) move(c *computer) {
	c.addrs = slices.Clone(c.addrs)
	c.addrs[slices.IndexFunc(c.addrs, func(a string) bool { return !strings.HasPrefix(a, deadFamily) })] = n.newAddress()
	if c.runs() {
		c.host.RenewRecord()
	}
}

// knows reports whether c can dial o through its seeds, or at an address that it has saved.
func (n *network) knows(c, o *computer) bool {
	leadsThere := func(address string) bool {
		h, _ := n.HostAt(c.host, address)
		return h == o.host
	}
	for _, s := range n.Seeds(c.host) {
		if slices.ContainsFunc(s.Addresses, func(a recovery.Address) bool { return leadsThere(a.Name) }) {
			return true
		}
	}
	if slices.Contains(c.met, o.host) {
		return true
	}
	r, _ := n.lookUp(c.host, o.host.ID())
	return slices.Contains(c.disk.saved, o.host.ID()) && slices.ContainsFunc(r.addrs, leadsThere)
}

// An expectation is the model of where the running hosts must end. Only members merge overlays, so
// a host behind a NAT links no groups.
type expectation struct {
	groups  [][]*computer // reachable hosts that know each other, directly or not
	clients []*computer   // hosts behind NATs that know a reachable one
}

func (n *network) expect() (e expectation) {
	for _, c := range n.computers {
		knows := func(o *computer) bool { return o != c && o.runs() && n.knows(c, o) }
		switch {
		case !c.runs():
		case c.natted && slices.ContainsFunc(n.computers, knows):
			e.clients = append(e.clients, c)
		case !c.natted:
			group := []*computer{c}
			e.groups = slices.DeleteFunc(e.groups, func(other []*computer) bool {
				linked := slices.ContainsFunc(other, func(o *computer) bool { return knows(o) || n.knows(o, c) })
				if linked {
					group = append(group, other...)
				}
				return linked
			})
			e.groups = append(e.groups, group)
		}
	}
	return e
}

// violation returns what does not hold yet, or "".
func (e expectation) violation() string {
	for _, c := range e.clients {
		if node := c.host.Node(); !node.Active() || node.LinkCount() == 0 || c.host.Role() != recovery.Client {
			return fmt.Sprintf("#%d is no client with a router", c.index)
		}
	}
	for _, group := range e.groups {
		for _, c := range group {
			node := c.host.Node()
			if len(group) > 1 && (!node.Active() || c.host.Role() != recovery.Member) {
				return fmt.Sprintf("#%d is no member", c.index)
			}
			for _, o := range group {
				if o != c && !node.Tables().Leaves.Has(o.host.ID()) {
					return fmt.Sprintf("#%d lacks the neighbor #%d", c.index, o.index)
				}
			}
		}
	}
	return ""
}

// quietTime is how long a network that has settled is watched.
const quietTime = time.Minute

// settle checks that the expectation comes true within limit, and then stays true.
func (n *network) settle(e expectation, limit time.Duration) {
	n.t.Helper()
	for began, trueSince := n.Now(), n.Now(); n.Now().Sub(trueSince) < 2*quietTime; n.run(2 * time.Second) {
		why := e.violation()
		if why == "" {
			continue
		}
		if trueSince = n.Now(); trueSince.Sub(began) > limit {
			for _, c := range n.computers {
				n.t.Log(c)
			}
			n.t.Fatalf("after %v: %s", limit, why)
		}
	}
}

// checkBudget checks that in no interval a host has exceeded the budget of the dial scheduler, and
// that its other dials have died down in the last quietTime.
func (n *network) checkBudget() {
	n.t.Helper()
	const burst = 15 // a full budget, its overdraft, and the handshakes in flight
	for _, h := range n.Hosts() {
		failed := n.failures[h]
		for i, from := range failed {
			for k, to := range failed[i:] {
				if k+1 > burst+int(to.Sub(from)/dial.MinSearchGap) {
					n.t.Fatalf("%s: %d failed handshakes in %v", h, k+1, to.Sub(from))
				}
			}
		}
		recent := slices.DeleteFunc(slices.Clone(n.urgent[h]), func(at mono.Time) bool { return n.Now().Sub(at) > quietTime })
		if len(recent) > burst {
			n.t.Fatalf("%s: %d failed handshakes outside the budget in %v", h, len(recent), quietTime)
		}
	}
}

// Hosts with random seeds start in a random order, and suffer random faults. Once those have ended,
// the hosts that can reach each other through what they know must end in one overlay.
func TestRandomHistories(t *testing.T) {
	seeds := append(sizetest.Search(t, 1, sizetest.Of(30, 100, 2000)),
		799573815,            // a node becomes a client while a probe of its abandoned join is in flight
		799574585, 799574451, // a resumed join has a client among its seeds
		1001484, // a late lookup finds a seed in another overlay
	)
	sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
		n := newNetwork(t, seed)
		limit := n.populate()
		for _, c := range n.computers {
			c.standalone = seed%4 == 0 || (seed%4 == 1 && c.index%2 == 0)
		}
		pause := func() { n.run(time.Duration(n.random.IntN(1<<n.random.IntN(18))) * time.Millisecond) }
		for _, i := range n.random.Perm(len(n.computers)) {
			if n.random.IntN(6) > 0 {
				n.start(n.computers[i], false)
				t.Log(n.Now(), "starts:", n.computers[i])
				pause()
			}
		}
		for range 3 {
			n.Partition(nil)
			n.settle(n.expect(), limit)
			n.checkBudget()
			for range 1 + n.random.IntN(4) {
				t.Log(n.Now(), n.fault())
				pause()
			}
		}
	})
}

// meetingTime is the documented time in which standalone nodes whose hosts have connected end in
// one overlay.
const meetingTime = 30 * time.Second

// Standalone nodes have only dead seeds, if any. Their programs connect random pairs of hosts, at
// any time after the start.
func TestRandomMeetings(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(30, 100, 2000)), func(t *testing.T, seed uint64) {
		n := newNetwork(t, seed)
		n.populate()
		for _, c := range n.computers {
			c.standalone, c.natted, c.seeds = true, false, nil
			if n.random.IntN(3) == 0 {
				c.seeds = []listedSeed{{address: n.newAddress()}}
			}
			n.start(c, false)
		}
		for range 1 + n.random.IntN(10) {
			if from, to := n.pick(), n.pick(); from != to {
				t.Log(n.Now(), from, "dials", to)
				n.introduce(from, to)
			}
			n.run(time.Duration(n.random.IntN(1<<n.random.IntN(15))) * time.Millisecond)
		}
		n.settle(n.expect(), meetingTime)
		n.checkBudget()
		for _, c := range n.computers {
			if !c.host.Node().Active() {
				t.Error("no member:", c)
			}
		}
	})
}
