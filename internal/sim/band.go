package sim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/engine"
	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Hostile is the value of --hostile: the fraction of nodes that are malicious and collude, and
// their attacks. Malicious nodes neither look up nor serve objects.
type Hostile struct {
	Share float64
	Kinds hostile.Kinds
}

// Set reads SHARE:KINDS.
func (h *Hostile) Set(text string) error {
	share, kinds, ok := strings.Cut(text, ":")
	x, err := strconv.ParseFloat(share, 64)
	if !ok || err != nil || !(x >= 0 && x < 1) {
		return fmt.Errorf("%q: want SHARE:KINDS, such as 0.25:all or 0.1:drop,root", text)
	}
	k, err := hostile.Parse(kinds)
	if err != nil {
		return err
	}
	*h = Hostile{x, k}
	return nil
}

// String returns the text that Set reads.
func (h *Hostile) String() string {
	if h.Share == 0 {
		return ""
	}
	return fmt.Sprintf("%v:%v", h.Share, h.Kinds)
}

// Type names the flag's argument.
func (*Hostile) Type() string { return "SHARE:KINDS" }

// hostileAt reports whether nodes at a place are malicious. The place number is hashed, so that
// every range of places contains about the configured fraction.
func (c *Config) hostileAt(place int) bool {
	x := (uint64(place) + c.Seed*1_000_003) * 0x9e3779b97f4a7c15
	x ^= x >> 32
	x *= 0xd6e8feb86659fd93
	return float64(x>>11)/(1<<53) < c.Hostile.Share
}

// apparent is a topology that shortens the delays between malicious and honest nodes, to implement
// the Near attack.
type apparent struct {
	*topology.Placement
	hostile func(place int) bool
}

// nearer is the factor by which apparent shortens a delay.
const nearer = 3

// OneWay returns the one-way delay, shortened if exactly one of the two places is malicious.
func (a apparent) OneWay(from, to int) time.Duration {
	d := a.Placement.OneWay(from, to)
	if a.hostile(from) != a.hostile(to) {
		d /= nearer
	}
	return d
}

// installAttacks hooks the messages of the malicious nodes into a hostile.Band.
func (r *run) installAttacks() {
	if r.cfg.Hostile.Share == 0 {
		return
	}
	r.band = &hostile.Band{Kinds: r.cfg.Hostile.Kinds, Space: idspace.Hex, Record: r.world.Record}
	r.world.Hooks.Hear = func(from, to *world.Host, m wire.Message) (wire.Message, []wire.Message) {
		if r.cfg.hostileAt(to.Place()) {
			return r.band.Hear(to.ID(), from.ID(), m)
		}
		return m, nil
	}
	r.world.Hooks.Alter = func(from, to *world.Host, m wire.Message) wire.Message {
		if r.cfg.hostileAt(from.Place()) {
			return r.band.Say(from.ID(), to.ID(), m)
		}
		return m
	}
}

// seen notifies the band of malicious nodes that a node has started or stopped.
func (r *run) seen(h *world.Host, up bool) {
	switch {
	case r.band == nil:
	case up:
		r.band.Add(h.ID(), r.cfg.hostileAt(h.Place()))
	default:
		r.band.Remove(h.ID())
	}
}

// isHonest reports whether a node is unaffected by --hostile, --deny and --drop-objects.
func (r *run) isHonest(h *world.Host) bool {
	return !r.cfg.hostileAt(h.Place()) && r.cfg.behavior(h.ID()) == honest
}

// isTrustedSeed reports whether an operator would choose h as a seed: h is honest, and is connected
// to the honest nodes rather than trapped among malicious ones.
func (r *run) isTrustedSeed(h *world.Host) bool {
	if r.band == nil {
		return true
	}
	settling := r.world.Now() < engine.Start.Add(settleTime)
	return r.isHonest(h) && (settling || r.amongHonest(of(h)))
}

// settleTime is the time after a join by which a node's ring neighbors must know it.
const settleTime = 30 * time.Second

// watchJoin checks, settleTime after an honest node has joined, whether it is connected to the
// other honest nodes.
func (r *run) watchJoin(m *member) {
	if r.band == nil || !r.isHonest(m.host) {
		return
	}
	st := r.stats
	r.world.After(settleTime, func() {
		if m.host.Down() || m.leaving {
			return
		}
		st.joins.watched++
		if r.amongHonest(m) {
			st.joins.real++
		}
	})
}

// amongHonest reports whether m and its nearest honest ring neighbors are in each other's leaf
// sets. Nodes that joined less than settleTime ago are skipped. A pair is exempt if so many nodes
// lie between them that their leaf sets have no space for each other.
func (r *run) amongHonest(m *member) bool {
	ring := slices.DeleteFunc(slices.Clone(r.people.ring), func(id idspace.ID) bool {
		h := r.world.Host(id)
		return id != m.host.ID() && (!r.isHonest(h) || r.world.Now().Sub(of(h).since) < settleTime)
	})
	at, _ := slices.BinarySearchFunc(ring, m.host.ID(), idspace.Compare)
	for _, next := range []idspace.ID{ring[(at+1)%len(ring)], ring[(at+len(ring)-1)%len(ring)]} {
		own, theirs := m.host.Node().Tables().Leaves, r.world.Host(next).Node().Tables().Leaves
		if next != m.host.ID() && (own.Wants(next) || theirs.Wants(m.host.ID())) {
			return false
		}
	}
	return true
}
