package sim

import (
	"math/rand/v2"
	"slices"
	"sort"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// member is the scenario's state for one host. It is stored in Host.Mark.
type member struct {
	host    *world.Host
	at      int       // index in population.active; -1 if it is not an active member
	since   mono.Time // when it became an active member
	joining env.Call
	leaving bool
	slow    bool      // the node stalls periodically
	upset   mono.Time // when it was last disturbed (population.disturb); 0: never
	bytes   int       // bytes sent for its join, until it is a member
	served  []*object // its objects for Config.Echoes
}

func of(h *world.Host) *member { return h.Mark.(*member) }

// population tracks the live nodes and the places that are free for new ones.
//
// Invariants: ring holds the IDs of active, sorted. departing counts the nodes in active that are
// leaving. Free places have no live host.
type population struct {
	world     *world.World
	active    []*member
	ring      []idspace.ID
	departing int
	live      int // hosts that are up, whether members or not
	free      FreePlaces
	// gathering is set during a bulk activation, while ring is temporarily unsorted.
	gathering bool
	// changed is the time of the latest join, leave, crash or connectivity change. upset is the time
	// of the latest disturbance, and healed the end of the latest partition. 0 means never.
	changed, upset, healed mono.Time

	seen    func(h *world.Host, up bool) // called when a node starts or stops
	trusted func(h *world.Host) bool     // reports whether h may be a joining node's trusted seed
}

// birth starts a node.
func (p *population) birth(b world.Birth) (*member, error) {
	h, err := p.world.Add(b)
	if err != nil {
		return nil, err
	}
	m := &member{host: h, at: -1}
	h.Mark = m
	p.live++
	p.seen(h, true)
	return m, nil
}

// FreePlaces lists the places that have no live node.
type FreePlaces []int

// Draw removes a random place and returns it, or false if there is none.
func (f *FreePlaces) Draw(rng *rand.Rand) (int, bool) {
	free, last := *f, len(*f)-1
	if last < 0 {
		return 0, false
	}
	i := rng.IntN(len(free))
	place := free[i]
	free[i] = free[last]
	*f = free[:last]
	return place, true
}

// take removes the given place from the free list.
func (p *population) take(place int) {
	if len(p.free) > 0 && p.free[0] == place { // always the case for the first nodes
		p.free = p.free[1:]
		return
	}
	p.free = slices.DeleteFunc(p.free, func(free int) bool { return free == place })
}

// activate notes that a node has become an active member.
func (p *population) activate(m *member) {
	if m.at >= 0 {
		return
	}
	m.at, m.since = len(p.active), p.world.Now()
	p.active = append(p.active, m)
	if m.leaving {
		p.departing++
	}
	if p.gathering {
		p.ring = append(p.ring, m.host.ID())
		return
	}
	i, _ := slices.BinarySearchFunc(p.ring, m.host.ID(), idspace.Compare)
	p.ring = slices.Insert(p.ring, i, m.host.ID())
	p.changed = p.world.Now()
}

// gather runs do, which activates many nodes, and sorts the ring once afterwards.
func (p *population) gather(do func()) {
	p.gathering = true
	do()
	p.gathering = false
	slices.SortFunc(p.ring, idspace.Compare)
}

// retire removes a node from the active members.
func (p *population) retire(m *member) {
	if m.at < 0 {
		return
	}
	last := p.active[len(p.active)-1]
	p.active[m.at], last.at = last, m.at
	p.active = p.active[:len(p.active)-1]
	m.at = -1
	if m.leaving {
		p.departing--
	}
	i, _ := slices.BinarySearchFunc(p.ring, m.host.ID(), idspace.Compare)
	p.ring = slices.Delete(p.ring, i, i+1)
	p.changed = p.world.Now()
}

// depart notes that a node begins to leave.
func (p *population) depart(m *member) {
	if !m.leaving && m.at >= 0 {
		p.departing++
	}
	m.leaving, p.changed = true, p.world.Now()
}

// crash stops a node abruptly and frees its place.
func (p *population) crash(m *member) {
	if m.host.Down() {
		return
	}
	p.retire(m)
	p.live--
	p.free = append(p.free, m.host.Place())
	p.world.Crash(m.host)
	p.seen(m.host, false)
}

// random returns a random active member that is not leaving, or nil if there is none.
func (p *population) random() *member {
	staying := p.staying()
	if len(staying) == 0 {
		return nil
	}
	return staying[p.world.Rand().IntN(len(staying))]
}

// seeds is the number of bootstrap peers given to a new node.
const seeds = 2

// join has a node join through its seeds. The first node starts the overlay.
func (p *population) join(m *member, call env.Call) {
	m.joining, p.changed = call, p.world.Now()
	m.host.Request(&env.JoinRequest{Call: call, Seeds: p.seedsOf(m)})
}

// seedsOf picks random seeds for m. As an operator would, it prefers reachable nodes, and a trusted
// node as the first seed.
func (p *population) seedsOf(m *member) (ids []idspace.ID) {
	for i := range min(seeds, len(p.active)) {
		seed := p.random()
		for range 20 {
			if p.world.Reachable(m.host, seed.host) && (i > 0 || p.trusted(seed.host)) {
				break
			}
			seed = p.random()
		}
		ids = append(ids, seed.host.ID())
	}
	return ids
}

// root returns the active member with the smallest surrogate distance to key.
func (p *population) root(key idspace.ID) idspace.ID { return rootOf(p.ring, key) }

// rootToStay returns the root among the active members that are not leaving.
func (p *population) rootToStay(key idspace.ID) idspace.ID {
	root := p.root(key)
	if h := p.world.Host(root); h == nil || !of(h).leaving {
		return root
	}
	return rootOf(p.stayingRing(), key)
}

// staying lists the active members that are not leaving.
func (p *population) staying() []*member {
	if p.departing == 0 {
		return p.active
	}
	return slices.DeleteFunc(slices.Clone(p.active), func(m *member) bool { return m.leaving })
}

// rootOf is surrogate.Root for sorted IDs. At each level it narrows the IDs to those with the key's
// digit or, if there are none, with the next higher digit that occurs.
func rootOf(ring []idspace.ID, key idspace.ID) idspace.ID {
	space := idspace.Hex
	for level := 0; len(ring) > 1; level++ {
		for step := range space.Radix() {
			d := (space.Digit(key, level) + idspace.Digit(step)) & idspace.Digit(space.Radix()-1)
			if same := withDigit(ring, level, d); len(same) > 0 {
				ring = same
				break
			}
		}
	}
	if len(ring) == 0 {
		return idspace.ID{}
	}
	return ring[0]
}

// withDigit returns the IDs in the sorted ring that have digit d at the given level. All IDs must
// share the digits before that level.
func withDigit(ring []idspace.ID, level int, d idspace.Digit) []idspace.ID {
	space := idspace.Hex
	low := sort.Search(len(ring), func(i int) bool { return space.Digit(ring[i], level) >= d })
	high := low + sort.Search(len(ring)-low, func(i int) bool { return space.Digit(ring[low+i], level) > d })
	return ring[low:high]
}
