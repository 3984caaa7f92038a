package membership

import (
	"math"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// knownNode is everything that this node knows about another node, which need not be a neighbor. It
// is an entry of the directory.
type knownNode struct {
	id                idspace.ID
	coord             wire.Coord // last reported network coordinate
	record            *wire.SignedRecord
	stamp             wire.Stamp   // the record's generation and version, cached to avoid decoding
	features          wire.Feature // likewise
	ignoredUntil      mono.Time    // the node is not probed before this time
	distanceUpdatedAt mono.Time    // when coord was reported or rttUs was measured
	lastSeen          mono.Time    // for a sampled peer: when it was sampled or last responded
	lastReported      mono.Time    // when the node or a peer last reported the node alive
	group             *string      // label of the node's IP network; nil until first needed
	inserted          uint64       // generation in which this node last inserted it; 0 if never
	ignoredUse        wire.Use     // highest link use to which ignoredUntil applies
	rttUs             uint32       // probed RTT in microseconds; 0 if unmeasured or coord is newer
	retained          bool         // exempt from eviction: a neighbor, being probed, or this node
	client            bool         // the node is a client, so it must not enter a table
	sampled           bool         // the node is the sampled peer of its slot; exempt from eviction
	gone              bool         // the node was found dead or has left; see markGone
	refusals          uint8        // link requests refused since the node last entered the tables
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
	isClient func(idspace.ID) bool                       // reports this node's clients, which stay; may be nil
	renewals int                                         // number of records replaced by a newer version
}

func newDirectory(size int, same func(*wire.SignedRecord) *wire.SignedRecord) *directory {
	return &directory{size: size, same: same}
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
		b.add(&knownNode{id: id, record: record, stamp: stamp, client: node.Client, features: wire.Feature(node.Features)})
	case p.stamp.Before(stamp):
		if stamp.Generation != p.stamp.Generation || p.gone {
			p.gone, p.ignoredUntil = false, 0 // a restart or a newer record proves the node alive
		}
		p.record, p.stamp, p.client = record, stamp, node.Client
		p.features = wire.Feature(node.Features)
		b.renewals++
	}
	return id, nil
}

func (b *directory) add(p *knownNode) {
	if len(b.order) >= b.size {
		b.evictOldest()
	}
	b.byID.Set(p)
	b.order = append(b.order, p)
}

// evictOldest removes the oldest entry that is neither retained nor sampled.
func (b *directory) evictOldest() {
	for i, p := range b.order {
		if p.retained || p.sampled || p.client && b.isClient != nil && b.isClient(p.id) {
			continue
		}
		b.byID.Delete(p.id)
		copy(b.order[i:], b.order[i+1:])
		b.order = b.order[:len(b.order)-1]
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

// ref returns the short reference to node id, with generation 0 if the node is unknown.
func (b *directory) ref(id idspace.ID) wire.Ref {
	if p := b.find(id); p != nil {
		return wire.RefTo(id, p.stamp.Generation)
	}
	return wire.RefTo(id, 0)
}

// unknownRTT is the RTT assumed for an unmeasured node. Because it is the maximum, such a node can
// fill a free position in a slot but never displaces a neighbor.
const unknownRTT = time.Duration(math.MaxInt64)
