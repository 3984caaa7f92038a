package locate

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// replica is a server found by a lookup.
type replica struct {
	env.Replica
	pointer      *wire.SignedRecord // a batch record that includes the object; nil if a responder has vouched
	node         *wire.NodeRecord
	reportedDead bool      // one of the server's neighbors has reported it dead
	match        int       // number of leading zone labels shared with the requested zone
	isNeighbor   bool      // the server is a neighbor with a known link RTT
	linked       bool      // the server is a neighbor and is not suspected of failure
	probing      bool      // an RTT probe is in flight
	probedAt     mono.Time // when it began
	verified     bool      // the RTT probe succeeded
	unreachable  bool      // this node cannot reach the server directly
	dead         bool      // no other node has reached it either
	streamed     bool      // already streamed to the caller
}

// The collector validates the servers in replies, and adds them to lookups.
type collector struct {
	*resources
	names *names
}

var (
	errWithdrawn    = errors.New("withdrawn")
	errUnresponsive = errors.New("server failed its probe")
	errExcluded     = errors.New("excluded by the caller")
)

// addReplicas adds the replicas of reply m to a lookup. direct tells whether the reply comes from
// the queried node itself rather than from a hop on the way.
//
// empty is true if the reply shows that the responder knows no usable server. It is false if the
// reply has invalid replicas, or is filled to its limit with servers that the caller excludes.
//
// askRoot is true if a hop on the way listed only excluded servers. The root may know others, and
// must be queried.
func (c collector) addReplicas(e env.Env, a *lookup, m *wire.LocateReply, via []idspace.ID, direct bool) (empty, askRoot bool) {
	live, excluded := len(m.Replicas), 0
	if live > 0 && len(a.found) == 0 {
		c.names.streak++ // A new record resets it.
	}
	for _, f := range m.Replicas {
		switch err := c.addReplica(a, f, via, e.Now()); {
		case errors.Is(err, errExcluded):
			live--
			excluded++
		case errors.Is(err, errWithdrawn) && direct:
			live--
		case err != nil:
			e.Emit(&env.Dropped{Why: "locate: bad replica"})
		}
	}
	if live > 0 {
		a.site.noteResponder(via)
	}
	return live == 0 && excluded < wire.MaxFound, live == 0 && excluded > 0 && !direct
}

// addReplica validates f and adds it to a lookup's results. If the server was found before, its
// entry keeps the first path and takes the lowest RTT estimate and the newest records.
func (c collector) addReplica(a *lookup, f *wire.FoundReplica, via []idspace.ID, now mono.Time) error {
	if known := a.foundWith(f); known != nil { // This saves checking the membership proof again.
		again := *known
		again.RTT, again.Left, again.reportedDead = claimedRTT(f), claimedTTL(f), f.Doubted
		c.merge(a, &again, now)
		return nil
	}
	var o decodedReplica
	var err error
	if f.Pointer == nil && c.cfg.Trusting {
		o, err = c.names.decode(c.cfg.Space, f)
	} else {
		o, err = decode(c.cfg, a.key, f)
	}
	if err != nil {
		return err
	}
	if slices.Contains(a.dead, o.server) {
		return errUnresponsive
	}
	if o.withdrawn {
		a.addTombstone(o.server, o.sequence)
		return errWithdrawn
	}
	if slices.Contains(a.Without, o.server) || c.store.Barred.Has(o.server, o.node) {
		return errExcluded
	}
	match, ok := a.zone().match(o.node.Zone)
	if !ok {
		return fmt.Errorf("in zone %q, not in %q", o.node.Zone, a.Zone)
	}
	c.merge(a, newReplica(f, o, match, via), now)
	return nil
}

// newReplica returns the result for f, whose records o has decoded.
func newReplica(f *wire.FoundReplica, o decodedReplica, match int, via []idspace.ID) *replica {
	return &replica{
		Server: o.server, Record: f.Server, RTT: claimedRTT(f), Left: claimedTTL(f), Via: via, Coord: wire.CoordIn(f.Coord), Doors: f.Doors,
		Sequence: o.sequence, Routers: o.node.Routers, Guests: o.node.Guests,
		pointer: f.Pointer, node: o.node, match: match, reportedDead: f.Doubted,
	}
}

// addStored adds a pointer from the local store to a lookup's results. Unlike addReplica, it builds
// and checks no membership proof, because the store holds only verified pointers.
func (c collector) addStored(a *lookup, o offer, now mono.Time) {
	node := o.Server.Node()
	if node == nil || slices.Contains(a.Without, o.Server.ID) {
		return
	}
	f := o.summary(now)
	f.Pointer = o.Record()
	c.merge(a, newReplica(f, decodedReplica{server: o.Server.ID, node: node, sequence: o.Sequence()}, o.match, nil), now)
}

// foundWith returns the replica that this node has verified with the same records as f, or nil.
func (a *lookup) foundWith(f *wire.FoundReplica) *replica {
	for _, verified := range [...][]*replica{a.found, a.previous} {
		for _, r := range verified {
			samePointer := r.Sequence == sequenceIn(f)
			if f.Pointer != nil {
				samePointer = isSame(r.pointer, f.Pointer)
			}
			if samePointer && isSame(r.Record, f.Server) {
				return r
			}
		}
	}
	return nil
}

func isSame(x, y *wire.SignedRecord) bool {
	return bytes.Equal(x.GetPayload(), y.GetPayload()) && bytes.Equal(x.GetPublicKey(), y.GetPublicKey())
}

// merge adds n to a lookup's results. This node's own distance to the server outweighs any
// estimate, but must not keep a lookup from probing the server again.
func (c collector) merge(a *lookup, n *replica, now mono.Time) {
	if rtt, ok := c.view.Distance(n.Server, now); ok && (rtt <= n.RTT || !a.Goal.IsMeasured()) {
		n.RTT, n.OwnRTT = rtt, true
	}
	i := slices.IndexFunc(a.found, func(o *replica) bool { return o.Server == n.Server })
	if i < 0 {
		a.found = append(a.found, n)
		return
	}
	o := a.found[i]
	if !o.Measured {
		o.RTT = min(o.RTT, n.RTT)
	}
	o.Left = max(o.Left, n.Left)
	o.reportedDead = o.reportedDead || n.reportedDead
	if n.node.Newer(o.node) {
		o.Record, o.node, o.Routers, o.Guests = n.Record, n.node, n.Routers, n.Guests
	}
	if pointers.Sequence(n.Sequence).Above(o.Sequence) {
		o.Sequence = n.Sequence
	}
}

// addTombstone records that server has withdrawn the object at the given sequence.
func (a *lookup) addTombstone(server idspace.ID, at pointers.Sequence) {
	if a.tombstones == nil {
		a.tombstones = make(map[idspace.ID]pointers.Sequence)
	}
	if at.Above(a.tombstones[server]) {
		a.tombstones[server] = at
	}
}

// unresponsiveIn returns the server that reply m reports as unresponsive. It returns the zero value
// if there is none, or if this node has heard from that server more recently than the responder
// has.
func (c collector) unresponsiveIn(e env.Env, m *wire.LocateReply) env.Silent {
	if len(m.Silent) == 0 {
		return env.Silent{}
	}
	s := env.Silent{Server: wire.ID(m.Silent), For: time.Duration(m.SilentS) * time.Second}
	if s.Server == c.cfg.Self || heardSince(c.links, s.Server, e.Now().Add(-s.For)) {
		return env.Silent{}
	}
	return s
}

// unvouchedIn returns the servers that doubts.mark has marked.
func (c collector) unvouchedIn(m *wire.LocateReply) (servers []idspace.ID) {
	if !absence.Doubt(m.Doubt).IsPartition() {
		return nil
	}
	for _, f := range m.Replicas {
		if node, err := f.Server.Node(); err == nil && f.Doubted {
			servers = append(servers, c.cfg.Space.Truncate(node.ID()))
		}
	}
	return servers
}
