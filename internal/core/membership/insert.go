package membership

import (
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// insertion is what this node does for a joining one that it inserts, or needs to know (JSAC
// §III-C; docs/protocol/membership.md §5.7). The surrogate probes the node, lends it its tables and
// begins the multicast. Each node that the multicast reaches, the surrogate too, probes the joining
// one, points at it, and hands over the pointers whose root it becomes. From then on others route
// to it; it passes requests on until it is active.
type insertion struct {
	generation  uint64
	record      *wire.SignedRecord
	asSurrogate bool            // this node begins the multicast
	holes       []byte          // this node's when it sent its tables to the joining one
	announced   *wire.Insertion // what the multicast has sent out, nil before it has begun
	result      *wire.Inserted  // how the multicast ended, nil before it has
	calls       []uint64        // multicasts that wait for this node's part
	stage       insertStage
	probed      bool // this node has begun to probe the joining one
}

type insertStage uint8

const (
	probing     insertStage = iota // heartbeat will tell whether the node lives and has room
	handingOver                    // placement hands over pointers
	partDone                       // this node's part is finished
)

// insertionTime is how long a joining node is pinned and remembered, unless pointers are still
// handed over to it.
const insertionTime = 5 * time.Second

var (
	errNoTrail = errors.New("no path")
	errOther   = errors.New("record of another node")
)

// OnHop handles a join request that passes here: it adds a row of this node's map, or inserts the
// joining node if this one is the root of its ID. The row serves to find near neighbors. What the
// slots need comes from the root.
func (m *Member) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	b, id, err := m.readJoin(e, r)
	if err != nil {
		e.Emit(&env.Dropped{Why: "join: " + err.Error(), Peer: at.From})
		return routing.Continue
	}
	if at.From == m.tables.Self || id == m.tables.Self || m.tables.Phase != surrogate.Active {
		return routing.Continue
	}
	if at.Root || routing.ByWayOfMembers(r) {
		m.insertAsSurrogate(e, r, b.Lent)
		return routing.Consumed
	}
	if len(b.Lent) < wire.MaxHops && !m.links.ShortLived() {
		b.Lent = append(b.Lent, m.rowFor(id))
		if body := wire.Pack(b); len(body) <= wire.MaxBody {
			*at.Body = body
		}
	}
	return routing.Continue
}

// insertAsSurrogate answers a join request and inserts its node, if there is room for one more.
func (m *Member) insertAsSurrogate(e env.Env, r *wire.Routed, lent []*wire.Loan) {
	id := wire.ID(r.Key)
	if !m.hasRoom(id) {
		m.router.Answer(e, r, nil, wire.Refusal_REFUSAL_BUSY)
		return
	}
	reply := &wire.JoinReply{Records: m.recordsForReply(id), Lent: lent}
	m.router.Answer(e, r, wire.Pack(reply), wire.Refusal_REFUSAL_NONE)
	m.insert(e, id)
}

func (m *Member) readJoin(e env.Env, r *wire.Routed) (*wire.Join, idspace.ID, error) {
	b, err := wire.Unpack(r.Body, new(wire.Join))
	if err != nil {
		return nil, idspace.ID{}, err
	}
	id, err := m.note(e, b.Record)
	if err == nil && id != wire.ID(r.Key) {
		err = errOther
	}
	return b, id, err
}

// insert begins the insertion of a joining node as its surrogate. If the node asks again it is
// told how the last insertion ended. If it was started again meanwhile, the insertion begins
// anew.
func (m *Member) insert(e env.Env, id idspace.ID) {
	generation := m.known.find(id).stamp.Generation
	if i := m.inserting[id]; i != nil && i.asSurrogate && i.generation == generation {
		if i.result != nil {
			m.tellInserted(e, id, i)
		}
		return
	}
	i := m.trackInsertion(e, id)
	i.asSurrogate = true
	m.probeJoiner(e, id, i)
	m.nameOtherJoiners(e, id)
	i.holes = m.holes(m.tables.Space.CommonPrefix(m.tables.Self, id))
	if records := m.recordsAfterReply(id); len(records) > 0 {
		e.SendDial(id, &wire.Records{Records: records})
	}
}

// trackInsertion returns the insertion of a joining node, a new one if there is none. It returns
// nil if there are too many.
func (m *Member) trackInsertion(e env.Env, id idspace.ID) *insertion {
	p := m.known.find(id)
	i := m.inserting[id]
	switch {
	case !m.hasRoom(id):
		return nil
	case i == nil || i.generation != p.stamp.Generation:
		m.finishPart(e, id, joinerUnknown) // it was started again: the earlier multicast missed that
		i = &insertion{generation: p.stamp.Generation, record: p.record}
		m.inserting[id] = i
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerInsertion, Peer: id}, insertionTime)
	return i
}

// hasRoom reports whether this node can take part in the insertion of id, or does already.
func (m *Member) hasRoom(id idspace.ID) bool {
	return m.inserting[id] != nil || len(m.inserting) < rememberedInsertions*m.cfg.Insertions && !m.crowded(id)
}

// crowded reports whether as many nodes, or as many nodes of id's network, are being inserted as
// may be at once.
func (m *Member) crowded(id idspace.ID) bool {
	all, same := 0, 0
	for other, i := range m.inserting { // a sum: order does not matter
		if i.stage == partDone {
			continue
		}
		all++
		if m.group != nil && m.groupOf(id) != "" && m.groupOf(other) == m.groupOf(id) {
			same++
		}
	}
	return all >= m.cfg.Insertions || same >= max(1, m.cfg.Insertions/groupsAtOnce)
}

const (
	// groupsAtOnce is how many networks can at least have nodes inserted at once.
	groupsAtOnce = 8
	// rememberedInsertions is how many insertions are remembered for each that may be under way.
	rememberedInsertions = 8
)

// probeJoiner probes a joining node for the greatest use that this node has for it. A probe that
// was under way before the insertion does not count: it may go to the node's former address.
func (m *Member) probeJoiner(e env.Env, id idspace.ID, i *insertion) {
	i.stage = probing
	if _, busy := m.gate.probing[id]; busy && i.probed {
		return
	}
	i.probed = true
	use := m.want(id)
	if use == wire.Use_USE_SOLE && m.wouldBeWrongRoot(id) {
		use = wire.Use_USE_STARVED // without it this node would be a wrong root
	}
	m.probe(e, id, use)
}

// OnLinkOpened begins the multicast for a joining node that this one has reached at its address.
// A link that this node dialed proves as much as an answered probe, one round trip sooner.
func (m *Member) OnLinkOpened(e env.Env, x *env.LinkOpened) {
	if i := m.inserting[x.Peer]; i != nil && x.Dialed && i.asSurrogate && i.announced == nil {
		m.startMulticast(e, x.Peer, i)
	}
}

// OnInserting handles the multicast's news that a node joins. This node gets to know it if it
// needs to. It dials the node itself first: a peer's word that somebody joins is not enough to
// keep a place.
func (m *Member) OnInserting(e env.Env, x *env.Inserting) {
	id, err := m.note(e, x.Insertion.Record)
	switch {
	case err != nil || m.tables.Phase == surrogate.Idle:
		e.Post(&env.InsertingDone{Spread: x.Spread, Failed: true})
	case id == m.tables.Self || m.tables.Phase.IsLeaving() || !m.inTable(id) && m.want(id) < wire.Use_USE_SOLE:
		if m.tables.Phase == surrogate.Active && m.nearer(id, x.Insertion.Holes) {
			m.sendFillers(e, id, x.Insertion.Holes)
		}
		e.Post(&env.InsertingDone{Spread: x.Spread}) // it is not needed here
	default:
		m.makeKnown(e, id, x)
	}
}

// nearer reports whether this node shares more digits with a joining one than its surrogate,
// whose holes are given up to the level that the two share. That happens if the surrogate is not
// the root (docs/protocol/membership.md §5.7): then it knows no nodes below that level.
func (m *Member) nearer(joiner idspace.ID, holes []byte) bool {
	return len(holes) > 0 && 2*m.tables.Space.CommonPrefix(m.tables.Self, joiner) >= len(holes)
}

func (m *Member) makeKnown(e env.Env, id idspace.ID, x *env.Inserting) {
	i := m.trackInsertion(e, id)
	if i == nil {
		e.Post(&env.InsertingDone{Spread: x.Spread, Failed: true})
		return
	}
	m.tables.Map.Pin(id)
	m.sendFillers(e, id, x.Insertion.Holes)
	i.calls = append(i.calls, x.Spread)
	switch {
	case i.stage == partDone:
		m.finishPart(e, id, joinerKnown)
	case i.stage == handingOver:
	case m.inTable(id):
		if m.known.find(id).inserted == i.generation { // it asks again: it may not know that this node points at it
			e.Post(&env.Probe{Peer: id, For: env.Heartbeat})
		}
		m.handOver(e, id, i) // it may have been started anew, and have nothing
	case !m.freshRelay(e, id).IsZero() && m.unreachable[id].generation == i.generation:
		m.finishPart(e, id, joinerKnown) // it was just found to be out of reach
	default:
		m.probeJoiner(e, id, i)
	}
}

// insertionVerdict goes on with an insertion when heartbeat has judged the joining node.
func (m *Member) insertionVerdict(e env.Env, v *env.Verdict) {
	i := m.inserting[v.Peer]
	if i == nil {
		return
	}
	// Another surrogate's multicast may have come first. The joining node still waits for this
	// one's.
	if toSpread := i.asSurrogate && i.announced == nil; i.stage != probing && !toSpread {
		return
	}
	switch {
	case !v.Alive:
		m.finishPart(e, v.Peer, joinerKnown) // nobody needs to know it
		m.forgetInsertion(e, v.Peer)
	case i.asSurrogate && i.announced == nil:
		m.startMulticast(e, v.Peer, i)
	default:
		m.handOver(e, v.Peer, i)
	}
}

// handOver has pointers handed over to a joining node that is in the tables. If there was no room
// for it, there or here, the insertion fails only if this node would be a wrong root without it.
// In any other case a missing node costs one hop.
func (m *Member) handOver(e env.Env, id idspace.ID, i *insertion) {
	switch {
	case m.inTable(id):
		i.stage = handingOver
		e.Post(&env.HandOver{To: id, Generation: i.generation})
	case m.tables.Map.FillsHole(id) && m.wouldBeWrongRoot(id):
		m.finishPart(e, id, joinerUnknown)
	default:
		m.finishPart(e, id, joinerKnown)
	}
}

// startMulticast begins the multicast for a joining node that has answered. It names the holes of
// the tables that the joining node was sent, so that it also hears of nodes that came since.
func (m *Member) startMulticast(e env.Env, id idspace.ID, i *insertion) {
	level := m.tables.Space.CommonPrefix(m.tables.Self, id)
	i.announced = &wire.Insertion{Record: i.record, Holes: i.holes}
	e.Post(&env.Insert{Node: id, Digits: level, Insertion: i.announced})
}

// OnSpread tells a joining node how the multicast has ended. If some node was not reached, the
// joining one asks again. If it was started again meanwhile, it waits for the multicast of its
// present generation.
func (m *Member) OnSpread(e env.Env, x *env.Inserted) {
	i := m.inserting[x.Node]
	if i == nil || i.announced != x.Insertion {
		return
	}
	i.result = &wire.Inserted{Generation: i.generation, Reached: uint32(x.Reached), Failed: uint32(x.Failed)}
	m.tellInserted(e, x.Node, i)
	if x.Failed > 0 {
		m.forgetInsertion(e, x.Node)
	}
}

func (m *Member) tellInserted(e env.Env, id idspace.ID, i *insertion) { e.SendDial(id, i.result) }

// joinerState says whether this node now knows a joining one, or does not need to.
type joinerState uint8

const (
	joinerKnown joinerState = iota
	joinerUnknown
)

// finishPart ends this node's part of an insertion and reports it to the multicasts that wait.
func (m *Member) finishPart(e env.Env, id idspace.ID, how joinerState) {
	i := m.inserting[id]
	if i == nil {
		return
	}
	i.stage = partDone
	for _, call := range i.calls {
		e.Post(&env.InsertingDone{Spread: call, Failed: how == joinerUnknown})
	}
	i.calls = nil
}

// OnHandedOver goes on when the pointers are handed over: with an insertion, or with leaving.
func (m *Member) OnHandedOver(e env.Env, h *env.HandedOver) {
	if h.To.IsZero() {
		m.sayGoodbye(e)
		return
	}
	if i := m.inserting[h.To]; i != nil && i.stage == handingOver {
		m.finishPart(e, h.To, joinerKnown)
	}
}

// OnUnpinned ends the time in which other joining nodes must be told of this one.
func (m *Member) OnUnpinned(u *env.Unpinned) { m.tables.Map.Unpin(u.Node) }

// insertionTimeout forgets a joining node whose time is over, unless something is still under way
// for it, which has time limits of its own. If it were forgotten then, the insertion would begin
// anew when the node asks again, and never end where there is much to hand over, or where the
// gate needs seconds to find out that this node cannot reach it.
func (m *Member) insertionTimeout(e env.Env, id idspace.ID) {
	i := m.inserting[id]
	_, atGate := m.gate.probing[id]
	if i != nil && (i.stage == handingOver || i.stage == probing && atGate || i.announced != nil && i.result == nil) {
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerInsertion, Peer: id}, insertionTime)
		return
	}
	m.forgetInsertion(e, id)
}

// forgetInsertion forgets a joining node whose time is over or that has gone.
func (m *Member) forgetInsertion(e env.Env, id idspace.ID) {
	if i := m.inserting[id]; i != nil {
		if i.stage != partDone {
			m.finishPart(e, id, joinerUnknown)
		}
		if p := m.known.find(id); p != nil {
			p.inserted = i.generation
		}
	}
	delete(m.inserting, id)
	m.tables.Map.Unpin(id)
	e.StopTimer(env.TimerKey{Machine: env.Membership, What: timerInsertion, Peer: id})
}
