package contract_test

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

// A plan is a random history of a few programs. It does not depend on their routing system.
type plan struct {
	Seed         uint64
	Transport    string // "memory", "tcp" or "quic"; see p2ptest.Config
	Discovery    string // see dials; with "seeds", a program has the bootstrap servers as its seeds
	Servers      int    // the first programs are bootstrap servers, which do not know each other
	Secret       bool   // the programs have one
	Alone        bool   // the first runs for a minute before the others start
	Together     bool   // all start at the same time
	StreamsFirst bool   // after an event, the programs connect to each other before they use their routers
	Crowd        int    // the number of further clients, which provide one key and then idle
	Programs     []traits
	Events       []event
	Strangers    []strangers
}

// traits describe a program and its host, which has libp2p's default resource limits.
type traits struct {
	Client        bool
	ConnectsFirst bool // before it makes its router
	LowWater      int  // of its connection manager, or 0 for the default
	Gater         bool // it forbids private addresses
	ManyAddrs     bool // it announces nine more, which lead nowhere; one is private
	NATOptions    bool
	Hidden        bool                 // it announces only a private address, at which nobody can dial it
	Verdict       network.Reachability // of its AutoNAT client; if there is one, the router chooses its mode
}

// strangers are hosts outside the overlay, which one program meets in turn for its other protocols.
type strangers struct {
	Program  int
	Lack     string // the "protocol", "room" for a connection, or the "secret"
	Count    int
	Inbound  bool // they dial the program
	Interval time.Duration
}

// An event takes one program away, and brings it back.
type event struct {
	Program int
	How     string // the network is "cut"; it stops its "router"; it "quits", is "killed" or "crashes"
	Away    time.Duration
	Back    string // with the "same" key and address, "moved" to another address, or as a "new" peer
}

func (e event) String() string { return fmt.Sprint(e.Program, " ", e.How, " ", e.Away, " ", e.Back) }

// keepsHost reports whether the program's host runs throughout.
func (e event) keepsHost() bool { return e.How == "cut" || e.How == "router" }

// dials reports whether program i connects to program k, as soon as both run.
func (p plan) dials(i, k int) bool {
	switch p.Discovery {
	case "first":
		return i >= p.Servers && k < p.Servers
	case "all":
		return k < i
	case "star":
		return i == 0 && k > 0
	case "chain":
		return k == i-1
	case "ring":
		return k == (i+1)%len(p.Programs)
	}
	return false
}

func oneOf[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

func newPlan(seed uint64) plan {
	r := rand.New(rand.NewPCG(seed, 1))
	chance := func(oneIn int) bool { return r.IntN(oneIn) == 0 }
	p := plan{
		Seed: seed, Transport: oneOf(r, "memory", "memory", "tcp", "tcp", "quic"), Discovery: oneOf(r, "first", "first", "all", "seeds", "star", "chain", "ring"),
		Together: chance(2), Crowd: oneOf(r, 0, 0, 0, 0, 0, 16),
	}
	for i := range 3 + r.IntN(oneOf(r, 6, 6, 6, 10)) {
		p.Programs = append(p.Programs, traits{
			Client: i > 1 && chance(4), ConnectsFirst: chance(3), LowWater: oneOf(r, 0, 0, 0, 2, 4),
			Gater: chance(3), ManyAddrs: chance(3), NATOptions: chance(5), Hidden: i > 1 && chance(12),
			Verdict: oneOf(r, network.ReachabilityUnknown, network.ReachabilityUnknown, network.ReachabilityPublic, network.ReachabilityPrivate),
		})
	}
	for range 4 {
		e := event{
			Program: r.IntN(len(p.Programs)), How: oneOf(r, "cut", "router", "quits", "killed", "crashes"),
			Away: oneOf(r, time.Second, 8*time.Second, time.Minute, 10*time.Minute), Back: oneOf(r, "same", "moved", "new"),
		}
		if e.Program == 0 || e.keepsHost() { // The others know the first by its key and address.
			e.Back = "same"
		}
		p.Events = append(p.Events, e)
	}
	p.StreamsFirst = chance(2)
	p.drawServers(r)
	p.drawStrangers(r)
	return p
}

func (p *plan) drawServers(r *rand.Rand) {
	p.Servers = 1
	if p.Discovery == "first" || p.Discovery == "seeds" {
		p.Servers = oneOf(r, 1, 2)
	}
	if p.Servers == 1 {
		return
	}
	onlyClients := oneOf(r, false, true)
	for i := p.Servers; i < len(p.Programs); i++ {
		p.Programs[i].Client = p.Programs[i].Client || onlyClients
	}
	for i, e := range p.Events {
		if e.Program < p.Servers {
			p.Events[i].Back = "same"
		}
	}
}

func (p *plan) drawStrangers(r *rand.Rand) {
	p.Alone = !p.Together && oneOf(r, false, true)
	for range r.IntN(3) {
		s := strangers{
			Program: oneOf(r, 0, r.IntN(len(p.Programs))), Lack: oneOf(r, "protocol", "room", "secret"),
			Count: oneOf(r, 1, 10), Interval: oneOf(r, 3*time.Second, 20*time.Second),
		}
		s.Inbound = s.Lack != "room" && r.IntN(3) == 0
		p.Secret = p.Secret || s.Lack == "secret"
		p.Strangers = append(p.Strangers, s)
	}
}
