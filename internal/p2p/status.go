package p2p

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Status is a snapshot of a node and its host. It shares no memory with the node.
type Status struct {
	Node       node.Status
	Peer       peer.ID
	Generation uint64
	Addrs      []string
	Links      []Link
	Mailbox    int   // frames queued for the event loop
	Handlers   int   // application messages being handled
	Bodies     int   // direct streams being served
	Calls      int   // pending requests
	Known      int   // nodes in the address book
	HighWater  int64 // the connection manager's high-water mark if too low, else 0

	Dials       uint64 // dials for links
	DialsFailed uint64 // dials that failed
	BodyDials   uint64 // dials for direct streams
	FramesIn    uint64
	FramesOut   uint64
	BytesIn     uint64
	BytesOut    uint64
	Flushes     uint64 // writes to streams
	LaysOut     uint64 // frames that publish or withdraw this node's own objects
	LaysBytes   uint64 // total size of the LaysOut frames
	EventsLost  uint64 // events dropped because a subscriber's queue was full
	Slowed      uint64 // frames and signature checks delayed by rate limits

	DialsFor map[string]uint64 // Dials, by the type of message that caused them
	Dropped  map[string]uint64 // messages dropped, by reason
	Faults   map[string]uint64 // protocol violations and rejected streams, by reason
	Limits   map[string]uint64 // how often each resource limit was exceeded

	Conflicts []string // peers with incompatible versions, and which side to update

	AdmittedUntil time.Time // expiry time of this node's certificate
	Refused       string    // why a peer rejected this node's certificate

	Private      bool          // peers need to be allowed, or need credentials
	Isolated     bool          // the node has lost all its neighbors
	Doubt        absence.Doubt // why its lookups cannot end as absent
	Conditions   []health.Condition
	Reachability network.Reachability
	Relays       []peer.ID // the routers that relay connections to this client
	Paths        []Path    // one for each connected member
}

// Path describes the best connection to a member.
type Path struct {
	ID   idspace.ID
	Kind nat.Path
	Addr string
}

// Link is the state of the link to one peer.
type Link struct {
	ID     idspace.ID
	Peer   peer.ID
	Out    bool // a stream to the peer is open
	In     bool // a stream from the peer is open
	Used   bool
	Frames int // frames in the send queue
	Bytes  int // bytes in the send queue
}

// Status returns a snapshot of the node. It must not be called from the event loop.
func (n *Node) Status() Status {
	s := Status{
		Peer: n.host.ID(), Generation: n.selfRecord.Stamp().Generation, Addrs: []string{},
		Mailbox: n.mailbox.Frames.Len(), Handlers: len(n.Apps.messages) + n.MessageStreams.handlers.Used(), Bodies: len(n.StreamServer.slots),
		Known: n.book.Len(), HighWater: n.counts.lowHighWater.Load(),
		Dials: n.counts.dials.Load(), DialsFailed: n.counts.dialsFailed.Load(), BodyDials: n.counts.bodyDials.Load(),
		FramesIn: n.counts.framesIn.Load(), FramesOut: n.counts.framesOut.Load(),
		BytesIn: n.counts.bytesIn.Load(), BytesOut: n.counts.bytesOut.Load(),
		Flushes: n.counts.flushes.Load(), EventsLost: n.Subscribers.lost.Load(), Slowed: n.senders.slowed.Load(),
		DialsFor: n.counts.dialsFor.all(),
		Dropped:  n.counts.drops.all(), Faults: n.counts.faults.all(), Limits: n.counts.limits.all(),
		Conflicts: n.conflicts.all(),
	}
	s.AdmittedUntil, s.Refused = n.gate.Certificates.Status()
	for name, times := range n.host.LimitHits() {
		s.Limits[name] += times
	}
	for _, a := range n.traversal.DirectAddrs() {
		s.Addrs = append(s.Addrs, a.String())
	}
	s.Private, s.Reachability, s.Relays, s.Paths = n.gate.isPrivate(), n.traversal.Reachability(), n.traversal.Relays(), n.paths()
	s.Conditions = slices.Concat(n.warnings.current(), n.Recovery.SeedConditions(), n.rival.conditions(), n.stalls.Conditions(), n.relays.conditions())
	if n.cfg.Roster != nil {
		s.Conditions = append(s.Conditions, n.cfg.Roster.Conditions()...)
	}
	s.LaysOut, s.LaysBytes = n.PointerTraffic()
	s.Calls = n.calls.len()
	n.loop.inspect(func(l *loop) {
		if n.core != nil {
			s.Node = n.core.Status(l.clock.now())
		}
		s.Links = l.status()
		if n.core != nil && n.core.Active() {
			s.Isolated = len(l.uses) == 0 && (n.IsClient() || n.CutOff() || n.Recovery.LostLastNeighbor())
			s.Conditions = append(s.Conditions, n.Recovery.OverlayConditions()...)
			s.Doubt = n.core.Doubt(absence.Query{Requester: true})
			if n.core.Doubt(absence.Query{}) == absence.Minority {
				s.Conditions = append(s.Conditions, minorityCondition)
			}
		}
	})
	return s
}

var minorityCondition = health.Condition{
	Kind: "minority", Severity: health.Warning,
	Text: "this node cannot reach most of its neighbors, so it reports nothing as absent for up to 15 minutes",
	Fix:  "check the network and the other hosts, or remove those that will not return",
}

func (n *Node) paths() (all []Path) {
	for _, p := range n.host.Peers() {
		id := records.IDOf(p)
		if kind, addr := n.traversal.PathTo(p); kind != "" && n.book.Contains(id) {
			all = append(all, Path{id, kind, addr.String()})
		}
	}
	slices.SortFunc(all, func(a, b Path) int { return idspace.Compare(a.ID, b.ID) })
	return all
}

// PointerTraffic returns the number and total size of the frames sent to publish or withdraw this
// node's own objects.
func (n *Node) PointerTraffic() (frames, bytes uint64) {
	return n.counts.pointerFrames.Load(), n.counts.pointerBytes.Load()
}

// status lists the peers that are neighbors or have a stream in either direction, ordered by node
// ID.
func (l *loop) status() []Link {
	in := l.senders.active()
	all := map[idspace.ID]Link{}
	for id := range in {
		p, _ := l.peer(id)
		all[id] = Link{ID: id, Peer: p, In: true}
	}
	for id, k := range l.links {
		s := all[id]
		s.ID, s.Peer, s.Out = id, k.peer, k.opened != 0
		s.Frames, s.Bytes = k.queue.load()
		all[id] = s
	}
	for id, u := range l.uses {
		s := all[id]
		s.ID, s.Peer, s.Used = id, u.peer, true
		all[id] = s
	}
	return slices.SortedFunc(maps.Values(all), func(a, b Link) int { return idspace.Compare(a.ID, b.ID) })
}

// counts holds the counters reported in Status.
type counts struct {
	drops, faults, limits, dialsFor *counterMap

	dials, dialsFailed, bodyDials          atomic.Uint64
	framesIn, framesOut, bytesIn, bytesOut atomic.Uint64
	pointerFrames, pointerBytes            atomic.Uint64
	flushes                                atomic.Uint64
	lowHighWater                           atomic.Int64
}

func newCounts() *counts {
	return &counts{drops: newCounterMap(), faults: newCounterMap(), limits: newCounterMap(), dialsFor: newCounterMap()}
}

// limit counts err if a resource limit caused it. The first occurrence of each limit is logged.
func (c *counts) limit(err error) {
	name := limits.Name(err)
	if name != "" && c.limits.add(name) == 1 {
		logger.Warnw("a resource limit of the host was exceeded", "limit", name, "error", err)
	}
}

// counterMap is a set of named counters that is safe for concurrent use. The names are constants,
// so the map stays small.
type counterMap struct {
	mu     sync.Mutex
	counts map[string]uint64
}

func newCounterMap() *counterMap { return &counterMap{counts: map[string]uint64{}} }

// add increments a counter and returns its new value.
func (t *counterMap) add(what string) uint64 { return t.addN(what, 1) }

func (t *counterMap) addN(what string, n uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[what] += n
	return t.counts[what]
}

func (t *counterMap) all() map[string]uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.counts)
}

// ListPointers is pointers.Store.List.
func (n *Node) ListPointers(key *pointers.Key, limit int) (listed []pointers.Listed, more bool) {
	n.Inspect(func(core node.View) { listed, more = core.ListPointers(key, n.clock.now(), limit) })
	return listed, more
}
