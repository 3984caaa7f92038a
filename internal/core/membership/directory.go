package membership

import (
	"math"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// knownNode is what is known of one node, whether it is in a table or not.
type knownNode struct {
	id           idspace.ID
	coord        wire.Coord // where it is said to be
	record       *wire.SignedRecord
	stamp        wire.Stamp // of record, which stays packed; only the stamp is read often
	ignoredUntil mono.Time  // until then it does not matter that others name it
	placedAt     mono.Time  // when coord was said, or rttUs measured
	heardAt      mono.Time  // if it is drawn: when it was, or has last answered
	lastNamed    mono.Time  // when others, or the node itself, last said that it lives
	group        *string    // label of its network, nil until it is asked for
	inserted     uint64     // the generation in which it was inserted last, 0 if never
	ignoredUse   wire.Use   // ignoredUntil does not count if this node has more use for it than this
	rttUs        uint32     // microseconds, measured by the gate; 0 if never, or coord is newer
	retained     bool       // it is in a table, at the gate, or this node itself: never forgotten
	client       bool       // its record says that nobody is to point at it
	drawn        bool       // it is the one drawn for its slot: never forgotten
	gone         bool       // it was found dead or has left; see markGone
	refusals     uint8      // how often it, or this node, had no room since it was last admitted
}

// Key is the node's identifier.
func (p *knownNode) Key() *idspace.ID { return &p.id }

// directory holds the latest record of each node that this node has heard of. Nodes that are in
// no table are forgotten, the oldest first.
//
// Invariants: order holds every node once, oldest first; at most size of them are not retained;
// byID has the same nodes.
type directory struct {
	size     int
	byID     idspace.Index[*knownNode]
	order    []*knownNode
	same     func(*wire.SignedRecord) *wire.SignedRecord // see Deps
	renewals int                                         // how often a record was replaced by a newer one
}

func newDirectory(size int, same func(*wire.SignedRecord) *wire.SignedRecord) *directory {
	return &directory{size: size, same: same}
}

func (b *directory) find(id idspace.ID) *knownNode { return b.byID.Find(id) }

// resolve finds the node that a short reference means, nil if it is not known.
func (b *directory) resolve(r wire.Ref) *knownNode { return b.byID.FindPrefix(r.Prefix) }

// learn takes a record whose signature the host has verified, and returns the node's ID.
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
			p.gone, p.ignoredUntil = false, 0 // it was started again, or says that it lives
		}
		p.record, p.stamp, p.client = record, stamp, node.Client
		b.renewals++
	}
	return id, nil
}

func (b *directory) add(p *knownNode) {
	if len(b.order) >= b.size {
		b.forget()
	}
	b.byID.Set(p)
	b.order = append(b.order, p)
}

// forget drops the oldest node that is not retained.
func (b *directory) forget() {
	for i, p := range b.order {
		if p.retained || p.drawn {
			continue
		}
		b.byID.Delete(p.id)
		copy(b.order[i:], b.order[i+1:])
		b.order = b.order[:len(b.order)-1]
		return
	}
}

// retain has a node remembered until release: it is in a table or at the gate.
func (b *directory) retain(id idspace.ID) {
	if p := b.find(id); p != nil {
		p.retained = true
	}
}

// release lets a node be forgotten.
func (b *directory) release(id idspace.ID) {
	if p := b.find(id); p != nil {
		p.retained = false
	}
}

// ignoreUntil has this node not act on others' naming of a node for a while.
func (b *directory) ignoreUntil(id idspace.ID, until mono.Time) { b.ignoreForUse(id, anyUse, until) }

// ignoreForUse does the same of a node that has given up a link, unless this node later has more
// use for it than now.
func (b *directory) ignoreForUse(id idspace.ID, use wire.Use, until mono.Time) {
	if p := b.find(id); p != nil {
		p.gone, p.ignoredUntil, p.ignoredUse = false, until, use
	}
}

// anyUse is the greatest use that there can be for a node.
const anyUse = wire.Use_USE_LEAF

// ignored reports whether a node that others name is to be left alone, given the use that this
// node has for it. A node that had no room for a spare link is asked at once if it becomes the
// only one for its slot: it gives up other links for that.
func (p *knownNode) ignored(now mono.Time, use wire.Use) bool {
	return now.Before(p.ignoredUntil) && use <= p.ignoredUse
}

// maxRefusals bounds how often the time doubles for which a refusal counts.
const maxRefusals = 5

// backOff ignores a node for a while that had no room for this use, or for which this node had
// none. The time doubles with each refusal.
func (b *directory) backOff(e env.Env, id idspace.ID, use wire.Use, mean time.Duration) {
	if p := b.find(id); p != nil {
		if use > p.ignoredUse {
			p.refusals = 0
		}
		p.gone, p.ignoredUse = false, use // it has answered
		p.ignoredUntil = e.Now().Add(env.Jitter(e, mean<<p.refusals))
		p.refusals = min(p.refusals+1, maxRefusals)
	}
}

// ref returns the short reference to a known node.
func (b *directory) ref(id idspace.ID) wire.Ref {
	if p := b.find(id); p != nil {
		return wire.RefTo(id, p.stamp.Generation)
	}
	return wire.RefTo(id, 0)
}

// unknownRTT stands for the round trip of a node that was never measured. Such a node is wanted
// only where there is room.
const unknownRTT = time.Duration(math.MaxInt64)
