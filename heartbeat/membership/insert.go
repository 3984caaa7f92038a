package membership

import (
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// inserter does this node's part in the joins of other nodes.
//
// Invariants: every multicast that announces a joiner gets exactly one InsertingDone. No insertion
// is added while maxInsertions are in progress, and each has an expiry timer.
type inserter struct {
	nodeState
	router      *routing.Router
	neighbors   *neighborTables
	unreachable *unreachableSet
	candidates  *probeQueue
	absence     *absence.Ledger

	insertions map[idspace.ID]*insertion // by joiner
}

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

// onHop handles a join request that is routed through this node. If this node is the root of the
// joining node's ID, it inserts that node into the overlay. Otherwise it appends one row of its
// neighbor map to the request. These rows only help the joining node find low-latency neighbors;
// the entries needed for correct routing come from the root.
func (in *inserter) onHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	b, id, err := in.readJoin(e, r)
	if err != nil {
		e.Emit(&env.Dropped{Why: "join: " + err.Error(), Peer: at.From})
		return routing.Continue
	}
	if at.From == in.tables.Self || id == in.tables.Self || !in.isActive() {
		return routing.Continue
	}
	if at.Root || routing.ByWayOfMembers(r) {
		in.insertAsSurrogate(e, r, b.Lent)
		return routing.Consumed
	}
	if len(b.Lent) < wire.MaxHops && !in.links.ShortLived() {
		b.Lent = append(b.Lent, in.rowFor(id))
		if body := wire.Pack(b); len(body) <= wire.MaxBody {
			*at.Body = body
		}
	}
	return routing.Continue
}

// insertAsSurrogate replies to a join request and starts inserting the joiner. It refuses the
// request if too many insertions are in progress.
func (in *inserter) insertAsSurrogate(e env.Env, r *wire.Routed, lent []*wire.Loan) {
	id := wire.ID(r.Key)
	if !in.hasRoom(id) {
		in.router.Answer(e, r, nil, wire.Refusal_REFUSAL_BUSY)
		return
	}
	reply := &wire.JoinReply{Records: in.recordsForReply(id), Lent: lent, NewMs: uint32(in.absence.NewFor(e.Now()).Milliseconds())}
	in.router.Answer(e, r, wire.Pack(reply), wire.Refusal_REFUSAL_NONE)
	in.insert(e, id)
}

func (in *inserter) readJoin(e env.Env, r *wire.Routed) (*wire.Join, idspace.ID, error) {
	b, err := wire.Unpack(r.Body, new(wire.Join))
	if err != nil {
		return nil, idspace.ID{}, err
	}
	id, err := in.candidates.note(e, b.Record)
	if err == nil && id != wire.ID(r.Key) {
		err = errWrongRecord
	}
	return b, id, err
}

// insert starts adding the joining node id to the overlay, with this node as its surrogate. If the
// join request is a repeat, insert only resends the result, if there is one yet. If the node has
// restarted with a new generation, the insertion starts over.
func (in *inserter) insert(e env.Env, id idspace.ID) {
	generation := in.known.generation(id)
	if i := in.insertions[id]; i != nil && i.asSurrogate && i.generation == generation {
		if i.result != nil {
			e.SendDial(id, i.result, env.Required)
		}
		return
	}
	i := in.trackInsertion(e, id)
	i.asSurrogate = true
	in.probeJoiner(e, id, i)
	in.reportOtherJoiners(e, id)
	i.holes = in.holes(in.tables.LevelOf(id))
	if records := in.recordsAfterReply(id); len(records) > 0 {
		e.SendDial(id, &wire.Records{Records: records}, env.Required)
	}
}

// trackInsertion returns the insertion state for joiner id, creating it if necessary, and renews
// its expiry timer. It returns nil if the insertion limits are reached.
func (in *inserter) trackInsertion(e env.Env, id idspace.ID) *insertion {
	p := in.known.find(id)
	i := in.insertions[id]
	switch {
	case !in.hasRoom(id):
		return nil
	case i == nil || i.generation != p.stamp.Generation:
		in.finishPart(e, id, joinerUnknown) // the joiner restarted, so fail the earlier multicast
		i = &insertion{generation: p.stamp.Generation, record: p.record, takesKeys: in.neighbors.losesKeysTo(id)}
		in.insertions[id] = i
	}
	e.SetTimer(insertionTimer(id), insertionTTL)
	return i
}

// hasRoom reports whether this node can take part in the insertion of the joining node id: either
// it already does, or it is below its limits on insertions.
func (in *inserter) hasRoom(id idspace.ID) bool {
	return in.insertions[id] != nil || (len(in.insertions) < rememberedInsertions*maxInsertions && !in.atInsertionLimit(id))
}

// atInsertionLimit reports whether the number of insertions in progress has reached its limit,
// either in total or for id's IP network.
func (in *inserter) atInsertionLimit(id idspace.ID) bool {
	all, same := 0, 0
	for other, i := range in.insertions { // only counts, so iteration order does not matter
		if i.stage == partDone {
			continue
		}
		all++
		if in.known.groupOf(id) != "" && in.known.groupOf(other) == in.known.groupOf(id) {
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
func (in *inserter) probeJoiner(e env.Env, id idspace.ID, i *insertion) {
	i.stage = probing
	if in.candidates.isProbing(id) && i.probed {
		return
	}
	i.probed = true
	use := in.neighbors.want(id)
	if use == wire.Use_USE_SOLE && in.neighbors.wouldBeWrongRoot(id) {
		use = wire.Use_USE_STARVED // request the link with higher priority
	}
	in.candidates.startProbe(e, &env.Probe{Peer: id, Use: use, Priority: in.joinerPriority(id)})
}

// joinerPriority returns the priority of a dial to a joining node. Its join depends only on its
// surrogate, and on the nodes whose keys it takes over.
func (in *inserter) joinerPriority(id idspace.ID) env.Priority {
	if i := in.insertions[id]; i != nil && (i.asSurrogate || i.takesKeys) {
		return env.Awaited
	}
	return env.Announced
}

// onLinkOpened handles a new connection. If this node has just dialed a joining node for which it
// is the surrogate, it starts the multicast that announces that node. The dial has verified the
// node's address, so waiting for the probe result would only cost another round trip.
func (in *inserter) onLinkOpened(e env.Env, x *env.LinkOpened) {
	if i := in.insertions[x.Peer]; i != nil && x.Dialed && i.asSurrogate && i.announced == nil {
		in.startMulticast(e, x.Peer, i)
	}
}

// onInserting handles a multicast that announces a joiner. If this node needs the joiner in its
// tables, it probes the joiner first, because a peer's announcement is not proof that the joiner
// exists.
func (in *inserter) onInserting(e env.Env, x *env.Inserting) {
	id, err := in.candidates.note(e, x.Insertion.Record)
	switch {
	case err != nil || in.tables.Phase == surrogate.Idle:
		e.Post(&env.InsertingDone{Spread: x.Spread, Failed: true})
	case !in.needsJoiner(id):
		if in.isActive() && in.closerThanSurrogate(id, x.Insertion.Holes) {
			in.sendFillers(e, id, x.Insertion.Holes)
		}
		e.Post(&env.InsertingDone{Spread: x.Spread})
	default:
		in.addJoiner(e, id, x)
	}
}

// needsJoiner reports whether the joining node id is in this node's tables, or belongs there.
func (in *inserter) needsJoiner(id idspace.ID) bool {
	if id == in.tables.Self || in.tables.Phase.IsLeaving() {
		return false
	}
	return in.tables.Has(id) || in.neighbors.want(id) >= wire.Use_USE_SOLE
}

// closerThanSurrogate reports whether this node's ID shares a longer prefix with the joining node's
// ID than the surrogate's ID does. The surrogate's prefix length follows from the length of holes,
// which has two bytes per level.
//
// The result can be true only if the surrogate is not the true root of the joining node's ID
// (docs/protocol/membership.md §5.7). Such a surrogate knows no nodes with the longer prefix.
func (in *inserter) closerThanSurrogate(joiner idspace.ID, holes []byte) bool {
	return len(holes) > 0 && 2*in.tables.LevelOf(joiner) >= len(holes)
}

func (in *inserter) addJoiner(e env.Env, id idspace.ID, x *env.Inserting) {
	// The dial of a congested node may outlast the multicast, and the join would then start over.
	bystander := e.Congested() && !in.tables.Map.Has(id) && !in.neighbors.losesKeysTo(id)
	i := in.trackInsertion(e, id)
	if i == nil {
		e.Post(&env.InsertingDone{Spread: x.Spread, Failed: !bystander})
		return
	}
	in.tables.Map.Pin(id)
	in.sendFillers(e, id, x.Insertion.Holes)
	if bystander {
		e.Post(&env.InsertingDone{Spread: x.Spread})
	} else {
		i.calls = append(i.calls, x.Spread)
	}
	switch {
	case i.stage == partDone:
		in.finishPart(e, id, joinerKnown)
	case i.stage == handingOver:
	case in.tables.Has(id):
		if in.known.find(id).inserted == i.generation { // retried join: a probe re-announces the link
			e.Post(&env.Probe{Peer: id, For: env.Heartbeat})
		}
		in.handOver(e, id, i) // the joiner may have restarted and lost its pointers
	case !in.unreachable.freshRelay(e, id).IsZero() && in.unreachable.generation(id) == i.generation:
		in.finishPart(e, id, joinerKnown) // the joiner was recently found unreachable
	default:
		in.probeJoiner(e, id, i)
	}
}

// continueInsertion takes the next step in inserting the joining node v.Peer, now that its probe
// result v has arrived. It does nothing if v.Peer is not being inserted.
func (in *inserter) continueInsertion(e env.Env, v *env.Verdict) {
	i := in.insertions[v.Peer]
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
		in.finishPart(e, v.Peer, joinerKnown) // a dead joiner need not be added, so this is no failure
		in.forgetInsertion(e, v.Peer)
	case i.asSurrogate && i.announced == nil:
		in.startMulticast(e, v.Peer, i)
	default:
		in.handOver(e, v.Peer, i)
	}
}

// handOver starts transferring pointers to the joining node id, if that node has entered the
// tables. It may not have, because one side had no capacity for the link. The insertion then fails
// only if this node would wrongly act as root for id's keys. Otherwise the missing entry costs just
// one extra hop.
func (in *inserter) handOver(e env.Env, id idspace.ID, i *insertion) {
	switch {
	case in.tables.Has(id):
		i.stage = handingOver
		e.Post(&env.HandOver{To: id, Generation: i.generation})
	case in.tables.Map.FillsHole(id) && in.neighbors.wouldBeWrongRoot(id):
		in.finishPart(e, id, joinerUnknown)
	default:
		in.finishPart(e, id, joinerKnown)
	}
}

// startMulticast announces the joining node id, whose address has been verified, to the nodes that
// need to know it. The multicast lists the slots that were empty when this node sent its tables to
// id. Recipients can then tell id about nodes for those slots, including nodes that have joined
// since.
func (in *inserter) startMulticast(e env.Env, id idspace.ID, i *insertion) {
	level := in.tables.LevelOf(id)
	i.announced = &wire.Insertion{Record: i.record, Holes: i.holes}
	e.Post(&env.Insert{Node: id, Digits: level, Insertion: i.announced})
}

// onSpread handles the end of the multicast that announced a joining node, and sends the result to
// that node. The node retries its join if the multicast missed a recipient. If the node has
// restarted in the meantime, the result is dropped, because the node now waits for a newer
// multicast.
func (in *inserter) onSpread(e env.Env, x *env.Inserted) {
	i := in.insertions[x.Node]
	if i == nil || i.announced != x.Insertion {
		return
	}
	i.result = &wire.Inserted{Generation: i.generation, Reached: uint32(x.Reached), Failed: uint32(x.Failed)}
	e.SendDial(x.Node, i.result, env.Required)
	if x.Failed > 0 {
		in.forgetInsertion(e, x.Node)
	}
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
func (in *inserter) finishPart(e env.Env, id idspace.ID, how joinerState) {
	i := in.insertions[id]
	if i == nil {
		return
	}
	i.stage = partDone
	for _, call := range i.calls {
		e.Post(&env.InsertingDone{Spread: call, Failed: how == joinerUnknown})
	}
	i.calls = nil
}

// onHandedOver completes this node's part once the joining node id has received its pointers.
func (in *inserter) onHandedOver(e env.Env, id idspace.ID) {
	if i := in.insertions[id]; i != nil && i.stage == handingOver {
		in.finishPart(e, id, joinerKnown)
	}
}

// insertionTimeout deletes the insertion state of the joining node id when its TTL expires. If a
// probe, pointer transfer or multicast is still in progress, it renews the TTL instead; each of
// these has its own timeout. Otherwise every retry of the join would restart the insertion, and a
// large transfer or a slow probe could never finish.
func (in *inserter) insertionTimeout(e env.Env, id idspace.ID) {
	if in.inProgress(id) {
		e.SetTimer(insertionTimer(id), insertionTTL)
		return
	}
	in.forgetInsertion(e, id)
}

// inProgress reports whether the insertion of id waits for a probe, a pointer transfer or a
// multicast.
func (in *inserter) inProgress(id idspace.ID) bool {
	i := in.insertions[id]
	if i == nil {
		return false
	}
	awaitsProbe := i.stage == probing && in.candidates.isProbing(id)
	awaitsMulticast := i.announced != nil && i.result == nil
	return awaitsProbe || i.stage == handingOver || awaitsMulticast
}

// forgetInsertion deletes the insertion state of the joining node id. If this node has not finished
// its part in the insertion, it reports a failure.
func (in *inserter) forgetInsertion(e env.Env, id idspace.ID) {
	if i := in.insertions[id]; i != nil {
		if i.stage != partDone {
			in.finishPart(e, id, joinerUnknown)
		}
		if p := in.known.find(id); p != nil {
			p.inserted = i.generation
		}
	}
	delete(in.insertions, id)
	in.tables.Map.Unpin(id)
	e.StopTimer(insertionTimer(id))
}

func insertionTimer(id idspace.ID) env.TimerKey {
	return env.TimerKey{Machine: env.Membership, What: timerInsertion, Peer: id}
}
