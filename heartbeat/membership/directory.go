package membership

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// knownNode is everything that this node knows about another node, which need not be a neighbor. It
// is an entry of the directory.
type knownNode struct {
	id                idspace.ID
	coord             wire.Coord // last reported network coordinate
	record            *wire.SignedRecord
	stamp             wire.Stamp  // the record's generation and version, cached to avoid decoding
	ignoredUntil      mono.Time   // the node is not probed before this time
	distanceUpdatedAt mono.Time   // when coord was reported or rttUs was measured
	lastSeen          mono.Time   // for a sampled peer: when it was sampled or last responded
	lastReported      mono.Time   // when the node or a peer last reported the node alive
	group             *string     // label of the node's IP network; nil until first needed
	listedBy          *idspace.ID // the last peer that has listed the node while it was gone; or nil
	inserted          uint64      // generation in which this node last inserted it; 0 if never
	ignoredUse        wire.Use    // highest link use to which ignoredUntil applies
	rttUs             uint32      // probed RTT in microseconds; 0 if unmeasured or coord is newer
	retained          bool        // exempt from eviction: a neighbor, being probed, or this node
	client            bool        // the node is a client, so it must not enter a table
	sampled           bool        // the node is the sampled peer of its slot; exempt from eviction
	gone              bool        // the node was found dead or has left; see markGone
	left              bool        // it is gone because it has left gracefully
	hubAsked          bool        // its latest probe has asked the hub
	lateRechecks      uint8       // how many more times it is rechecked, each after ignoredUntil
	recheck           bool        // it was found dead, perhaps without asking a hub; see needsRecheck
	refusals          uint8       // link requests refused since the node last entered the tables
}

// Key returns the node's ID, for idspace.Index.
func (p *knownNode) Key() *idspace.ID { return &p.id }

// directory caches the latest record of every node that this node has learned of. When it is full,
// it evicts the oldest entry that is neither retained, nor sampled, nor a client of this node.
//
// Invariants: order holds each node once, oldest first; at most size entries are evictable; byID
// holds the same nodes as order.
type directory struct {
	size     int
	byID     idspace.Index[*knownNode]
	order    []*knownNode
	same     func(*wire.SignedRecord) *wire.SignedRecord // deduplicates records; see Deps.Same
	group    func(idspace.ID, *wire.SignedRecord) string // see Deps.Group; may be nil
	links    *links.Table                                // has this node's clients, whose records stay; may be nil
	renewals int                                         // number of records replaced by a newer version
}

func (b *directory) find(id idspace.ID) *knownNode { return b.byID.Find(id) }

// resolve returns the node that the short reference r refers to, or nil if it is unknown.
func (b *directory) resolve(r wire.Ref) *knownNode { return b.byID.FindPrefix(r.Prefix) }

// learn stores a node record, unless a newer record of that node is cached, and returns the node's
// ID. The host must already have verified the record's signature.
func (b *directory) learn(record *wire.SignedRecord) (idspace.ID, error) {
	node, err := record.Node()
	if err != nil {
		return idspace.ID{}, err
	}
	id, stamp := node.ID(), node.Stamp()
	p := b.find(id)
	if b.same != nil && (p == nil || p.stamp.Before(stamp)) {
		record = b.same(record)
	}
	switch {
	case p == nil:
		b.add(&knownNode{id: id, record: record, stamp: stamp, client: node.Client})
	case p.stamp.Before(stamp):
		if stamp.Generation != p.stamp.Generation || p.gone {
			p.gone, p.ignoredUntil = false, 0 // a restart or a newer record proves the node alive
		}
		p.record, p.stamp, p.client = record, stamp, node.Client
		b.renewals++
	}
	return id, nil
}

func (b *directory) add(p *knownNode) {
	if len(b.order) >= b.size && len(b.order) >= b.size+b.clients() {
		b.evictOldest()
	}
	b.byID.Set(p)
	b.order = append(b.order, p)
}

// clients returns the number of this node's clients, whose records do not count against the size.
func (b *directory) clients() int {
	if b.links == nil {
		return 0
	}
	return b.links.Clients()
}

// evictOldest removes the oldest entry that is neither retained nor sampled.
func (b *directory) evictOldest() {
	for i, p := range b.order {
		if p.retained || p.sampled || (p.client && b.links != nil && b.links.IsClient(p.id)) {
			continue
		}
		b.byID.Delete(p.id)
		b.order = slices.Delete(b.order, i, i+1)
		return
	}
}

// retain keeps node id in the directory until release is called. It is used for neighbors and for
// nodes that are being probed.
func (b *directory) retain(id idspace.ID) {
	if p := b.find(id); p != nil {
		p.retained = true
	}
}

// release undoes retain: the node may be evicted again.
func (b *directory) release(id idspace.ID) {
	if p := b.find(id); p != nil {
		p.retained = false
	}
}

// ignoreUntil suppresses probes of node id, for any use, until the given time.
func (b *directory) ignoreUntil(id idspace.ID, until mono.Time) { b.ignoreForUse(id, anyUse, until) }

// ignoreForUse suppresses probes of node id until the given time. The node is still probed if it is
// needed for a more important link use than use. ignoreForUse also clears the mark that the node is
// dead or has left.
func (b *directory) ignoreForUse(id idspace.ID, use wire.Use, until mono.Time) {
	if p := b.find(id); p != nil {
		p.gone, p.ignoredUntil, p.ignoredUse = false, until, use
	}
}

// anyUse is the most important link use. Passing it to ignoreForUse suppresses all probes of a
// node.
const anyUse = wire.Use_USE_LEAF

// ignored reports whether this node must currently not probe p to request a link with the given
// use. A more important use overrides the suppression. For example, a node that refused to be a
// backup is probed again as soon as it could fill an empty slot, because it will close another link
// to accept that role.
func (p *knownNode) ignored(now mono.Time, use wire.Use) bool {
	return now.Before(p.ignoredUntil) && use <= p.ignoredUse
}

// maxRefusals limits how many times the backoff delay doubles when a link is refused repeatedly.
const maxRefusals = 5

// backOff suspends probes of node id after a link for the given use was refused, by that node or by
// this one. The delay is random around mean, and doubles with each further refusal.
func (b *directory) backOff(e env.Env, id idspace.ID, use wire.Use, mean time.Duration) {
	if p := b.find(id); p != nil {
		if use > p.ignoredUse {
			p.refusals = 0
		}
		p.gone, p.ignoredUse = false, use // a refusal proves the node alive
		p.ignoredUntil = e.Now().Add(env.Jitter(e, mean<<p.refusals))
		p.refusals = min(p.refusals+1, maxRefusals)
	}
}

// generation returns the generation of the cached record of id, or 0 if the node is unknown.
func (b *directory) generation(id idspace.ID) uint64 {
	if p := b.find(id); p != nil {
		return p.stamp.Generation
	}
	return 0
}

// appendRefs appends the short references of the given nodes to packed.
func (b *directory) appendRefs(packed []byte, ids ...idspace.ID) []byte {
	for _, id := range ids {
		packed = wire.AppendRef(packed, wire.RefTo(id, b.generation(id)))
	}
	return packed
}

// unknownRTT is the RTT assumed for an unmeasured node. Because it is the maximum, such a node can
// fill a free position in a slot but never displaces a neighbor.
const unknownRTT = time.Duration(math.MaxInt64)

// record returns the signed record of node id, or nil if the node is unknown.
func (b *directory) record(id idspace.ID) *wire.SignedRecord {
	if p := b.find(id); p != nil {
		return p.record
	}
	return nil
}

// resolveRefs converts packed short references to node IDs. A short reference holds only a prefix
// of the ID, so for a node that is not in the directory, only that prefix of the result is correct.
func (b *directory) resolveRefs(e env.Env, refs []byte) []idspace.ID {
	ids := make([]idspace.ID, 0, wire.CountRefs(refs))
	for _, r := range wire.Refs(refs) {
		if p := b.resolve(r); p != nil {
			p.lastReported = e.Now() // handleRefs does not do this for a digest-only message
			ids = append(ids, p.id)
		} else {
			ids = append(ids, r.Guess())
		}
	}
	return ids
}

// markGone records that node id was found dead or has left. Until the given time, the node is not
// probed even if peers still list it. After that time, a peer's report makes it eligible for a
// probe again (see goneAndUnreported). Direct evidence that the node is alive clears the mark
// immediately: a probe response, a newer record, or a link that the node opens.
func (b *directory) markGone(id idspace.ID, until mono.Time) {
	if p := b.find(id); p != nil {
		p.gone, p.ignoredUntil, p.ignoredUse = true, max(p.ignoredUntil, until), anyUse
		p.left = false
	}
}

// clearGone undoes markGone, and treats node id as if a peer had just reported it alive.
func (b *directory) clearGone(id idspace.ID, now mono.Time) {
	if p := b.find(id); p != nil && p.gone {
		p.gone, p.ignoredUntil, p.lastReported = false, 0, now
	}
}

// clearUnlinked ends the backoff after an Unlink from node id, unless it has also refused a link.
// It may only have abandoned a join.
func (b *directory) clearUnlinked(id idspace.ID) {
	if p := b.find(id); p != nil && !p.gone && p.refusals == 0 {
		p.ignoredUntil = 0
	}
}

// clearAllGone undoes markGone for every node. It is called after a partition, because the nodes
// that were found dead may only have been unreachable.
func (b *directory) clearAllGone(now mono.Time) {
	for _, p := range b.order {
		b.clearGone(p.id, now)
	}
}

// foundDeadRecently reports whether this node itself recently found id dead or saw it leave.
func (b *directory) foundDeadRecently(e env.Env, id idspace.ID) bool {
	p := b.find(id)
	return p != nil && p.gone && e.Now().Before(p.ignoredUntil)
}

// noteReported records that node id was just reported alive, by itself or by a peer.
func (b *directory) noteReported(e env.Env, id idspace.ID) {
	if p := b.find(id); p != nil {
		p.lastReported = e.Now()
	}
}

// noteReportedCoord records that a peer has listed node p as alive, with network coordinate c. The
// coordinate is ignored if this node has recently measured the RTT to p. p may be nil.
func (b *directory) noteReportedCoord(e env.Env, p *knownNode, c wire.Coord) {
	if p == nil {
		return
	}
	p.lastReported = e.Now()
	if c.Known() && !p.measuredRecently(e.Now()) {
		p.coord, p.rttUs, p.distanceUpdatedAt = c, 0, e.Now()
	}
}

// noteMeasured records the RTT that a successful probe measured, and the network coordinate that
// the probed node sent in its response.
func (b *directory) noteMeasured(e env.Env, v *env.Verdict) {
	p := b.find(v.Peer)
	if p == nil || !v.Alive || v.Refused {
		return
	}
	p.lastReported = e.Now()
	p.rttUs, p.distanceUpdatedAt = uint32(min(max(v.RTT.Microseconds(), 1), math.MaxUint32)), e.Now()
	if v.Coord.Known() {
		p.coord = v.Coord
	}
}

// measuredRecently reports whether the last RTT measurement of p is still valid.
func (p *knownNode) measuredRecently(now mono.Time) bool {
	return p.rttUs > 0 && now.Sub(p.distanceUpdatedAt) < MeasurementTTL
}

// groupOf returns the label of a node's IP network, or "" if the node is unknown or has none.
func (b *directory) groupOf(id idspace.ID) string {
	p := b.find(id)
	if p == nil || b.group == nil {
		return ""
	}
	if p.group == nil {
		b.updateGroup(id)
	}
	return *p.group
}

// updateGroup recomputes a node's IP network label. Once the node is connected, the connection's
// address is more reliable than the addresses in its record.
func (b *directory) updateGroup(id idspace.ID) {
	if p := b.find(id); p != nil && b.group != nil {
		label := b.group(id, p.record)
		p.group = &label
	}
}

// deleteID removes id from ids in place, and returns the shortened slice.
func deleteID(ids []idspace.ID, id idspace.ID) []idspace.ID {
	return slices.DeleteFunc(ids, func(other idspace.ID) bool { return other == id })
}
