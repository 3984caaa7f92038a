package topology

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// The shape of a generated network follows the transit-stub graphs of GT-ITM (Zegura, Calvert,
// Bhattacharjee, INFOCOM 1996), with which JSAC §V and Bamboo [4] were simulated. The delays are
// chosen so that round trips are distributed as between the hosts of PlanetLab. The median is about
// 150 ms, a tenth is above 270 ms, and some pairs are below 2 ms, for which a small stretch is
// hardest to reach.
const (
	domains        = 8   // transit domains, the backbones of regions
	transitRouters = 12  // routers of each transit domain
	planeSide      = 100 // ms: side of the square that contains the domains
	domainSpread   = 6   // ms: standard deviation of the routers around the center of their domain
	detour         = 1.2 // ratio of an edge's length to the straight-line distance
	hostsPerStub   = 12  // mean; a stub domain is a site, a campus or an access network
	stubRouters    = 4   // routers of each stub domain
)

// TransitStubNet is a generated network. Hosts are in stub domains, which attach to routers of
// transit domains. A path leaves its stub domain through the gateway, takes the shortest route
// across the backbone, and enters the other stub domain. Stub domains have no other edges, so the
// triangle inequality holds.
//
// Memory use is linear in the number of hosts.
type TransitStubNet struct {
	backbone [][]int32 // µs between transit routers, shortest path
	stubs    []stub
	hosts    []stubHost
}

type stub struct {
	transit int32                           // the backbone router to which the stub attaches
	uplink  int32                           // µs from the gateway, router 0, to the backbone router
	inside  [stubRouters][stubRouters]int32 // µs between its routers, shortest path
}

// stubHost is a host in a stub domain. It caches its route to the backbone, because most paths lead
// to another stub domain.
type stubHost struct {
	stub    int32
	out     int32 // µs to its stub domain's router in the backbone
	transit int16 // index of that backbone router
	router  int16
	access  int32 // µs to its own router
}

// TransitStub generates a network with this many hosts from seed.
func TransitStub(hosts int, seed uint64) *TransitStubNet {
	rng := rand.New(rand.NewPCG(seed, 0x74_72_61_6e_73_69_74))
	n := &TransitStubNet{
		backbone: backbone(rng),
		stubs:    make([]stub, max(1, hosts/hostsPerStub)),
		hosts:    make([]stubHost, hosts),
	}
	for i := range n.stubs {
		n.stubs[i] = newStub(rng)
	}
	for i := range n.hosts {
		h := stubHost{
			stub:   int32(rng.IntN(len(n.stubs))),
			router: int16(rng.IntN(stubRouters)),
			access: between(rng, 50, 500),
		}
		s := &n.stubs[h.stub]
		h.transit, h.out = int16(s.transit), h.access+s.inside[h.router][0]+s.uplink
		n.hosts[i] = h
	}
	return n
}

// Hosts returns the number of hosts.
func (n *TransitStubNet) Hosts() int { return len(n.hosts) }

// OneWay adds up the parts of the path. Both directions take the same path.
func (n *TransitStubNet) OneWay(a, b int) time.Duration {
	if a == b {
		return 0
	}
	from, to := &n.hosts[a], &n.hosts[b]
	us := from.out + n.backbone[from.transit][to.transit] + to.out
	if from.stub == to.stub {
		us = from.access + n.stubs[from.stub].inside[from.router][to.router] + to.access
	}
	return time.Duration(us) * time.Microsecond
}

// newStub generates a stub domain: a random tree of routers plus one extra edge, so that the
// routers are at different distances from the gateway.
func newStub(rng *rand.Rand) stub {
	s := stub{
		transit: int32(domainOf(rng.Float64())*transitRouters + rng.IntN(transitRouters)),
		uplink:  between(rng, 500, 5000),
	}
	net := newGraph(stubRouters)
	for i := 1; i < stubRouters; i++ {
		net.connect(i, rng.IntN(i), between(rng, 100, 800))
	}
	net.connect(rng.IntN(stubRouters), rng.IntN(stubRouters), between(rng, 100, 800))
	net.shorten()
	for i, row := range net {
		copy(s.inside[i][:], row)
	}
	return s
}

// domainOf maps a uniform number in [0, 1) to a transit domain. The probability of domain d is
// proportional to 1/(d+2), because real hosts are also unevenly distributed.
func domainOf(u float64) int {
	sum := 0.0
	for d := range domains {
		sum += 1 / float64(d+2)
	}
	d := 0
	for left := u * sum; d < domains-1; d++ {
		left -= 1 / float64(d+2)
		if left < 0 {
			break
		}
	}
	return d
}

// backbone generates the transit domains and returns the delays between all their routers. Each
// router has edges to the two nearest earlier routers of its domain. Each domain has edges to the
// two nearest domains and to a random one.
func backbone(rng *rand.Rand) graph {
	places := make([]point, domains*transitRouters)
	centers := make([]point, domains)
	for d := range centers {
		centers[d] = point{float32(rng.Float64() * planeSide), float32(rng.Float64() * planeSide)}
		for r := range transitRouters {
			places[d*transitRouters+r] = point{
				centers[d].x + float32(rng.NormFloat64()*domainSpread),
				centers[d].y + float32(rng.NormFloat64()*domainSpread),
			}
		}
	}
	net := newGraph(len(places))
	line := func(a, b int) { net.connect(a, b, int32(1000*detour*places[a].distance(places[b]))+100) }
	for d := range centers {
		first := d * transitRouters
		for r := 1; r < transitRouters; r++ { // an edge to an earlier router keeps the domain connected
			earlier := nearest(places[first:first+r], places[first+r])
			line(first+r, first+earlier[0])
			if len(earlier) > 1 {
				line(first+r, first+earlier[1])
			}
		}
		router := func(domain int) int { return domain*transitRouters + rng.IntN(transitRouters) }
		if d > 0 { // an edge to the nearest earlier domain keeps the backbone connected
			line(router(d), router(nearest(centers[:d], centers[d])[0]))
		}
		for _, e := range nearest(centers, centers[d])[1:3] {
			line(router(d), router(e))
		}
		if far := rng.IntN(domains); far != d {
			line(router(d), router(far))
		}
	}
	net.shorten()
	return net
}

// nearest returns the indices of points, in the order of their distance to p.
func nearest(points []point, p point) []int {
	order := make([]int, len(points))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int {
		return cmp.Compare(p.distance(points[i]), p.distance(points[j]))
	})
	return order
}

// between returns a uniformly random delay from low to high, in µs.
func between(rng *rand.Rand, low, high int32) int32 { return low + rng.Int32N(high-low+1) }
