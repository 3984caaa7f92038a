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

// insertion is this node's state for adding one joining node, the joiner, to the overlay (JSAC
// §III-C; docs/protocol/membership.md §5.7).
//
// The surrogate, which is the current root of the joiner's ID, probes the joiner, transfers its own
// tables to the joiner, and announces the joiner by multicast. Every recipient, including the
// surrogate, then does its part: it probes the joiner, adds the joiner to its tables, and hands
// over the pointers that the joiner is now root for. From then on other nodes route to the joiner,
// which forwards their requests until it is a member.
type insertion struct {
	generation  uint64
	record      *wire.SignedRecord
	asSurrogate bool            // this node is the surrogate and starts the multicast
	holes       []byte          // this node's empty slots when it sent its tables to the joiner
	announced   *wire.Insertion // body of the multicast; nil until the multicast starts
	result      *wire.Inserted  // result of the multicast; nil until the multicast ends
	calls       []uint64        // IDs of the multicasts that wait for this node to finish its part
	stage       insertStage
	takesKeys   bool // the joiner becomes the root of keys that this node has been the root of
	probed      bool // this insertion has started a probe of the joiner
}

type insertStage uint8

const (
	probing     insertStage = iota // waiting for the result of probing the joiner
	handingOver                    // package placement is transferring pointers to the joiner
	partDone                       // this node has finished its part of the insertion
)

// insertionTTL is how long this node keeps the insertion state for a joining node, and keeps that
// node pinned in the neighbor map. Work that is still in progress extends the time; see
// insertionTimeout.
const insertionTTL = 5 * time.Second

var (
	errNoTrail     = errors.New("no path")
	errWrongRecord = errors.New("record of another node")
)

// OnHop handles a join request that is routed through this node. If this node is the root of the
// joining node's ID, it inserts that node into the overlay. Otherwise it appends one row of its
// neighbor map to the request. These rows only help the joining node find low-latency neighbors;
// the entries needed for correct routing come from the root.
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

// insertAsSurrogate replies to a join request and starts inserting the joiner. It refuses the
// request if too many insertions are in progress.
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
	id, err := m.candidates.note(e, b.Record)
	if err == nil && id != wire.ID(r.Key) {
		err = errWrongRecord
	}
	return b, id, err
}

// insert starts adding the joining node id to the overlay, with this node as its surrogate. If the
// join request is a repeat, insert only resends the result, if there is one yet. If the node has
// restarted with a new generation, the insertion starts over.
func (m *Member) insert(e env.Env, id idspace.ID) {
	generation := m.known.find(id).stamp.Generation
	if i := m.inserting[id]; i != nil && i.asSurrogate && i.generation == generation {
		if i.result != nil {
			m.sendInserted(e, id, i)
		}
		return
	}
	i := m.trackInsertion(e, id)
	i.asSurrogate = true
	m.probeJoiner(e, id, i)
	m.reportOtherJoiners(e, id)
	i.holes = m.holes(m.tables.Space.CommonPrefix(m.tables.Self, id))
	if records := m.recordsAfterReply(id); len(records) > 0 {
		e.SendDial(id, &wire.Records{Records: records}, env.Required)
	}
}

// trackInsertion returns the insertion state for joiner id, creating it if necessary, and renews
// its expiry timer. It returns nil if the insertion limits are reached.
func (m *Member) trackInsertion(e env.Env, id idspace.ID) *insertion {
	p := m.known.find(id)
	i := m.inserting[id]
	switch {
	case !m.hasRoom(id):
		return nil
	case i == nil || i.generation != p.stamp.Generation:
		m.finishPart(e, id, joinerUnknown) // the joiner restarted, so fail the earlier multicast
		i = &insertion{generation: p.stamp.Generation, record: p.record, takesKeys: m.neighbors.losesKeysTo(id)}
		m.inserting[id] = i
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerInsertion, Peer: id}, insertionTTL)
	return i
}

// hasRoom reports whether this node can take part in the insertion of the joining node id: either
// it already does, or it is below its limits on insertions.
func (m *Member) hasRoom(id idspace.ID) bool {
	return m.inserting[id] != nil || len(m.inserting) < rememberedInsertions*maxInsertions && !m.atInsertionLimit(id)
}

// atInsertionLimit reports whether the number of insertions in progress has reached its limit,
// either in total or for id's IP network.
func (m *Member) atInsertionLimit(id idspace.ID) bool {
	all, same := 0, 0
	for other, i := range m.inserting { // only counts, so iteration order does not matter
		if i.stage == partDone {
			continue
		}
		all++
		if m.known.group != nil && m.known.groupOf(id) != "" && m.known.groupOf(other) == m.known.groupOf(id) {
			same++
		}
	}
	return all >= maxInsertions || same >= maxInsertions/minConcurrentGroups
}

const (
	// minConcurrentGroups is the number of IP networks whose nodes can always join concurrently. One
	// network may use at most maxInsertions/minConcurrentGroups of the concurrent insertions.
	minConcurrentGroups = 8
	// rememberedInsertions limits the stored insertion states, including those of finished insertions,
	// to rememberedInsertions × maxInsertions.
	rememberedInsertions = 8
)

// probeJoiner probes a joining node and requests a link to it. If a probe of the node was already
// running before this insertion began, probeJoiner still starts a new one, because the earlier
// probe may have gone to the node's old address.
func (m *Member) probeJoiner(e env.Env, id idspace.ID, i *insertion) {
	i.stage = probing
	if m.candidates.isProbing(id) && i.probed {
		return
	}
	i.probed = true
	use := m.neighbors.want(id)
	if use == wire.Use_USE_SOLE && m.neighbors.wouldBeWrongRoot(id) {
		use = wire.Use_USE_STARVED // request the link with higher priority
	}
	m.candidates.startProbe(e, &env.Probe{Peer: id, Use: use, Priority: m.joinerPriority(id)})
}

// joinerPriority returns the priority of a dial to a joining node. Its join depends only on its
// surrogate, and on the nodes whose keys it takes over.
func (m *Member) joinerPriority(id idspace.ID) env.Priority {
	if i := m.inserting[id]; i != nil && (i.asSurrogate || i.takesKeys) {
		return env.Awaited
	}
	return env.Announced
}

// OnLinkOpened handles a new connection. If this node has just dialed a joining node for which it
// is the surrogate, it starts the multicast that announces that node. The dial has verified the
// node's address, so waiting for the probe result would only cost another round trip.
func (m *Member) OnLinkOpened(e env.Env, x *env.LinkOpened) {
	if i := m.inserting[x.Peer]; i != nil && x.Dialed && i.asSurrogate && i.announced == nil {
		m.startMulticast(e, x.Peer, i)
	}
}

// OnInserting handles a multicast that announces a joiner. If this node needs the joiner in its
// tables, it probes the joiner first, because a peer's announcement is not proof that the joiner
// exists.
func (m *Member) OnInserting(e env.Env, x *env.Inserting) {
	id, err := m.candidates.note(e, x.Insertion.Record)
	switch {
	case err != nil || m.tables.Phase == surrogate.Idle:
		e.Post(&env.InsertingDone{Spread: x.Spread, Failed: true})
	case id == m.tables.Self || m.tables.Phase.IsLeaving() || !m.neighbors.has(id) && m.neighbors.want(id) < wire.Use_USE_SOLE:
		if m.tables.Phase == surrogate.Active && m.closerThanSurrogate(id, x.Insertion.Holes) {
			m.sendFillers(e, id, x.Insertion.Holes)
		}
		e.Post(&env.InsertingDone{Spread: x.Spread}) // this node does not need the joiner
	default:
		m.addJoiner(e, id, x)
	}
}

// closerThanSurrogate reports whether this node's ID shares a longer prefix with the joining node's
// ID than the surrogate's ID does. The surrogate's prefix length follows from the length of holes,
// which has two bytes per level.
//
// The result can be true only if the surrogate is not the true root of the joining node's ID
// (docs/protocol/membership.md §5.7). Such a surrogate knows no nodes with the longer prefix.
func (m *Member) closerThanSurrogate(joiner idspace.ID, holes []byte) bool {
	return len(holes) > 0 && 2*m.tables.Space.CommonPrefix(m.tables.Self, joiner) >= len(holes)
}

func (m *Member) addJoiner(e env.Env, id idspace.ID, x *env.Inserting) {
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
	case m.neighbors.has(id):
		if m.known.find(id).inserted == i.generation { // retried join: a probe re-announces the link
			e.Post(&env.Probe{Peer: id, For: env.Heartbeat})
		}
		m.handOver(e, id, i) // the joiner may have restarted and lost its pointers
	case !m.unreachable.freshRelay(e, id).IsZero() && m.unreachable.generation(id) == i.generation:
		m.finishPart(e, id, joinerKnown) // the joiner was recently found unreachable
	default:
		m.probeJoiner(e, id, i)
	}
}

// continueInsertion takes the next step in inserting the joining node v.Peer, now that its probe
// result v has arrived. It does nothing if v.Peer is not being inserted.
func (m *Member) continueInsertion(e env.Env, v *env.Verdict) {
	i := m.inserting[v.Peer]
	if i == nil {
		return
	}
	// A joining node that retries can have two surrogates, and the other one's multicast may already
	// have moved the insertion past the probing stage. If this node is a surrogate too, it must still
	// start its own multicast, because the joining node waits for the result.
	if toSpread := i.asSurrogate && i.announced == nil; i.stage != probing && !toSpread {
		return
	}
	switch {
	case !v.Alive:
		m.finishPart(e, v.Peer, joinerKnown) // a dead joiner need not be added, so this is no failure
		m.forgetInsertion(e, v.Peer)
	case i.asSurrogate && i.announced == nil:
		m.startMulticast(e, v.Peer, i)
	default:
		m.handOver(e, v.Peer, i)
	}
}

// handOver starts transferring pointers to the joining node id, if that node has entered the
// tables. It may not have, because one side had no capacity for the link. The insertion then fails
// only if this node would wrongly act as root for id's keys. Otherwise the missing entry costs just
// one extra hop.
func (m *Member) handOver(e env.Env, id idspace.ID, i *insertion) {
	switch {
	case m.neighbors.has(id):
		i.stage = handingOver
		e.Post(&env.HandOver{To: id, Generation: i.generation})
	case m.tables.Map.FillsHole(id) && m.neighbors.wouldBeWrongRoot(id):
		m.finishPart(e, id, joinerUnknown)
	default:
		m.finishPart(e, id, joinerKnown)
	}
}

// startMulticast announces the joining node id, whose address has been verified, to the nodes that
// need to know it. The multicast lists the slots that were empty when this node sent its tables to
// id. Recipients can then tell id about nodes for those slots, including nodes that have joined
// since.
func (m *Member) startMulticast(e env.Env, id idspace.ID, i *insertion) {
	level := m.tables.Space.CommonPrefix(m.tables.Self, id)
	i.announced = &wire.Insertion{Record: i.record, Holes: i.holes}
	e.Post(&env.Insert{Node: id, Digits: level, Insertion: i.announced})
}

// OnSpread handles the end of the multicast that announced a joining node, and sends the result to
// that node. The node retries its join if the multicast missed a recipient. If the node has
// restarted in the meantime, the result is dropped, because the node now waits for a newer
// multicast.
func (m *Member) OnSpread(e env.Env, x *env.Inserted) {
	i := m.inserting[x.Node]
	if i == nil || i.announced != x.Insertion {
		return
	}
	i.result = &wire.Inserted{Generation: i.generation, Reached: uint32(x.Reached), Failed: uint32(x.Failed)}
	m.sendInserted(e, x.Node, i)
	if x.Failed > 0 {
		m.forgetInsertion(e, x.Node)
	}
}

func (m *Member) sendInserted(e env.Env, id idspace.ID, i *insertion) {
	e.SendDial(id, i.result, env.Required)
}

// joinerState is the outcome of this node's part in inserting a joining node. joinerKnown means
// success: the joining node is in this node's tables or is not needed there. joinerUnknown means
// failure.
type joinerState uint8

const (
	joinerKnown joinerState = iota
	joinerUnknown
)

// finishPart ends this node's part in inserting the joining node id. It reports the outcome to
// every multicast that announced id and is waiting for this node's acknowledgement.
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

// OnHandedOver is called when package placement has finished transferring pointers. If h.To is set,
// the pointers went to that joining node, and this node's part in its insertion is complete. If
// h.To is zero, this node is leaving and can now send its Leave messages.
func (m *Member) OnHandedOver(e env.Env, h *env.HandedOver) {
	if h.To.IsZero() {
		m.sendLeave(e)
		return
	}
	if i := m.inserting[h.To]; i != nil && i.stage == handingOver {
		m.finishPart(e, h.To, joinerKnown)
	}
}

// OnUnpinned removes a joining node's pin from the neighbor map. While pinned, the node is reported
// to other nodes that join at the same time.
func (m *Member) OnUnpinned(u *env.Unpinned) { m.tables.Map.Unpin(u.Node) }

// insertionTimeout deletes the insertion state of the joining node id when its TTL expires. If a
// probe, pointer transfer or multicast is still in progress, it renews the TTL instead; each of
// these has its own timeout. Otherwise every retry of the join would restart the insertion, and a
// large transfer or a slow probe could never finish.
func (m *Member) insertionTimeout(e env.Env, id idspace.ID) {
	i := m.inserting[id]
	beingProbed := m.candidates.isProbing(id)
	if i != nil && (i.stage == handingOver || i.stage == probing && beingProbed || i.announced != nil && i.result == nil) {
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerInsertion, Peer: id}, insertionTTL)
		return
	}
	m.forgetInsertion(e, id)
}

// forgetInsertion deletes the insertion state of the joining node id. If this node has not finished
// its part in the insertion, it reports a failure.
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
