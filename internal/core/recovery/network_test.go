package recovery_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A network is a set of computers that run recovery machines and the core in a simulated world. It
// implements world.Addressing.
type network struct {
	*world.World
	t         *testing.T
	random    *rand.Rand
	computers []*computer
	records   map[recordKey]record
	nextIP    int
	failures  map[*world.Host][]mono.Time // the failed handshakes that count against the budget
	urgent    map[*world.Host][]mono.Time // the others
}

// A computer has a disk and addresses, which outlast a run of its node.
type computer struct {
	index         int
	host          *world.Host // its latest run
	addrs         []string    // those with the prefix deadFamily pass nothing
	natted        bool
	standalone    bool
	singleAttempt bool // it joins as Node.Join does
	firewall      bool // while no node runs, its addresses are silent, and do not refuse connections
	seeds         []listedSeed

	book  map[idspace.ID]record             // what this run knows
	given map[idspace.ID][]recovery.Address // see recovery.Learn
	disk  disk
	met   []*world.Host // the runs to which a program has connected this run
}

// A listedSeed is a name that resolves to the current addresses of a computer, or a fixed address.
type listedSeed struct {
	name    *computer
	address string
	id      idspace.ID // may be zero
}

type disk struct {
	saved     []idspace.ID
	book      map[idspace.ID]record
	addrs     []string
	wasClient bool
}

type recordKey struct {
	id    idspace.ID
	stamp wire.Stamp
}

type record struct {
	stamp wire.Stamp
	addrs []string
	role  recovery.Role
}

const deadFamily = "dead-"

type evenDelays struct{}

func (evenDelays) OneWay(from, to int) time.Duration {
	return time.Duration(5+(from+to)%4*10) * time.Millisecond
}

func newNetwork(t *testing.T, seed uint64) *network {
	n := &network{
		t: t, random: rand.New(rand.NewPCG(seed, 87)), records: map[recordKey]record{},
		failures: map[*world.Host][]mono.Time{}, urgent: map[*world.Host][]mono.Time{},
	}
	n.World = world.New(world.Config{Seed: seed, Network: "test", Delays: evenDelays{}, Codec: world.None, Addressing: n})
	n.Hooks.Recorded = func(h *world.Host, s wire.Stamp) {
		n.records[recordKey{h.ID(), s}] = record{s, n.of(h).addrs, h.Role()}
	}
	n.Hooks.Arrived = func(from, to *world.Host, m wire.Message) {
		if m.Kind() == wire.KindHello && !from.Down() {
			n.of(to).book[from.ID()] = n.records[recordKey{from.ID(), from.Node().Known(from.ID())}]
		}
	}
	n.Hooks.DialFailed = func(h *world.Host, d *dial.Dial) {
		if d.Priority() > env.Optional {
			n.urgent[h] = append(n.urgent[h], n.Now())
		} else {
			n.failures[h] = append(n.failures[h], n.Now())
		}
	}
	return n
}

func (n *network) of(h *world.Host) *computer { return n.computers[h.Place()] }

func (n *network) newAddress() string {
	n.nextIP++
	return fmt.Sprint("ip", n.nextIP)
}

func addressesOf(names ...string) (all []recovery.Address) {
	for _, name := range names {
		all = append(all, recovery.Address{Name: name})
	}
	return all
}

func (n *network) Seeds(h *world.Host) (seeds []recovery.Seed) {
	for _, s := range n.of(h).seeds {
		names := []string{s.address}
		if s.name != nil {
			names = s.name.addrs
		}
		seeds = append(seeds, recovery.Seed{Node: recovery.Node{ID: s.id}, Addresses: addressesOf(names...)})
	}
	return seeds
}

func (n *network) Learn(h *world.Host, l recovery.Learn) { n.of(h).given[l.Node.ID] = l.Addresses }

// lookUp returns h's latest record of a node. The core may have received it second hand.
func (n *network) lookUp(h *world.Host, id idspace.ID) (record, bool) {
	book := n.of(h).book
	if r, ok := n.records[recordKey{id, h.Node().Known(id)}]; ok && isNewer(r.stamp, book[id].stamp) {
		book[id] = r
	}
	r, ok := book[id]
	return r, ok
}

func isNewer(a, b wire.Stamp) bool {
	return a.Generation > b.Generation || (a.Generation == b.Generation && a.Version > b.Version)
}

func (n *network) Addresses(h *world.Host, id idspace.ID) (all []recovery.Address) {
	r, _ := n.lookUp(h, id)
	for _, a := range slices.Concat(n.of(h).given[id], addressesOf(r.addrs...)) {
		if !slices.ContainsFunc(all, func(o recovery.Address) bool { return o.Name == a.Name }) {
			all = append(all, a)
		}
	}
	return all
}

func (n *network) Role(h *world.Host, id idspace.ID) (recovery.Role, bool) {
	r, known := n.lookUp(h, id)
	return r.role, known
}

func (n *network) HostAt(h *world.Host, address string) (*world.Host, recovery.Status) {
	for _, c := range n.computers {
		switch {
		case !slices.Contains(c.addrs, address):
		case c == n.of(h):
			return h, recovery.Up
		case c.natted || strings.HasPrefix(address, deadFamily):
		case c.runs():
			return c.host, recovery.Up
		case !c.firewall:
			return nil, recovery.Closed
		}
	}
	return nil, recovery.Silent
}

// BehindNAT misses some NATs, as a test does whose seed is down.
func (n *network) BehindNAT(h *world.Host) bool { return n.of(h).natted && n.random.IntN(4) > 0 }

func (c *computer) runs() bool { return c.host != nil && !c.host.Down() }

func (c *computer) String() string {
	state := "off"
	if c.runs() {
		state = fmt.Sprintf("%s role %d joined %v links %d", c.host, c.host.Role(), c.host.Node().Active(), c.host.Node().LinkCount())
	}
	var seeds []string
	for _, s := range c.seeds {
		text := s.address
		if s.name != nil {
			text = fmt.Sprint("#", s.name.index)
		}
		if !s.id.IsZero() {
			text += "/" + s.id.Short()
		}
		seeds = append(seeds, text)
	}
	return fmt.Sprintf("#%d %v NAT %v seeds %v: %s", c.index, c.addrs, c.natted, seeds, state)
}

// boot creates a run of c's node. It has the key of the last run unless fresh is set.
func (n *network) boot(c *computer, fresh bool) {
	birth := world.Birth{Place: c.index, Recovery: recovery.Config{
		Private: true, HasSecret: true,
		Saved: c.disk.saved, FormerAddresses: addressesOf(c.disk.addrs...), WasClient: c.disk.wasClient,
	}}
	if !fresh {
		birth.Again = c.host
	}
	c.book, c.given = map[idspace.ID]record{}, map[idspace.ID][]recovery.Address{}
	for _, id := range c.disk.saved {
		c.book[id] = c.disk.book[id]
	}
	c.met = nil
	var err error
	if c.host, err = n.Add(birth); err != nil {
		n.t.Fatal(err)
	}
}

// start runs c's node as a daemon does.
func (n *network) start(c *computer, fresh bool) {
	n.boot(c, fresh)
	c.host.Recover(func(m *recovery.Machine, now mono.Time) {
		m.SetSeeds(len(c.seeds) > 0)
		if c.singleAttempt {
			m.Join(now, recovery.Request{Deadline: now.Add(10 * time.Second)})
			return
		}
		r := recovery.Request{OnFailure: recovery.KeepTrying}
		if c.standalone {
			r.Founding = recovery.IfAlone
		}
		m.Join(now, r)
	})
}

// introduce connects the hosts of two standalone nodes, as their programs might.
func (n *network) introduce(from, to *computer) {
	from.given[to.host.ID()], to.given[from.host.ID()] = addressesOf(to.addrs...), addressesOf(from.addrs...)
	from.met = append(from.met, to.host)
	from.host.Recover(func(m *recovery.Machine, now mono.Time) {
		m.OnPeer(now, to.host.ID(), recovery.Connection{Outbound: true, ByProgram: true, Replies: true})
	})
	to.host.Recover(func(m *recovery.Machine, now mono.Time) {
		m.OnPeer(now, from.host.ID(), recovery.Connection{Replies: true})
	})
}

// run lets time pass. Meanwhile the nodes save their neighbors, and test their reachability.
func (n *network) run(d time.Duration) {
	const step = 2 * time.Second
	for ; d > 0; d -= step {
		n.Run(min(d, step))
		for _, c := range n.computers {
			if c.runs() && c.host.Node().Active() {
				n.observe(c)
			}
		}
	}
}

func (n *network) observe(c *computer) {
	var members []idspace.ID
	for _, o := range n.computers {
		if o.runs() && o.host.Role() == recovery.Member && c.host.Node().Linked(o.host.ID()) {
			members = append(members, o.host.ID())
			n.lookUp(c.host, o.host.ID())
		}
	}
	if len(members) == 0 {
		return
	}
	if c.host.Role() != recovery.Interim {
		c.disk = disk{members, c.book, c.addrs, c.host.Role() == recovery.Client}
	}
	reach := recovery.Reachable
	if c.natted {
		reach = recovery.Unreachable
	}
	if c.host.Mark != reach {
		c.host.Mark = reach
		c.host.Recover(func(m *recovery.Machine, _ mono.Time) { m.OnReach(reach) })
	}
}
