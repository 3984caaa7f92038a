package fanout

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A server that stands in for a sender (plan.go) sends digests to random other servers, and relays
// what they lack.

// gossipApp is the reserved application for digests, relayed messages and notices.
const gossipApp = "/tapestry/gossip"

const (
	// A node starts one round per gossipInterval at most, whatever the number of streams.
	gossipInterval = 250 * time.Millisecond
	gossipFanout   = 2
	// maxGossipPause limits the pause of a stream, which doubles while nobody lacks anything.
	maxGossipPause = 2 * time.Second
	peersTTL       = 10 * time.Second
	// maxPushes is the number of messages of a stream that one digest can lead to.
	maxPushes = 64
	// A node relays pushRate bytes per second at most. A message counts as at least minPushCost.
	pushRate    = 1 << 20
	minPushCost = 4 << 10
	// maxRounds is the number of rounds that may be in progress.
	maxRounds = 32
	// maxClockSkew is how far the clocks of a sender and a server may differ for relayed messages.
	maxClockSkew = time.Minute
	// announceInterval is the longest delay of a digest to all nodes.
	announceInterval = 10 * time.Second
)

// A rumor is the state of the gossip about one stream.
type rumor struct {
	settled spans

	run       messageKey // These three are from the sender's latest message.
	quiet     time.Duration
	helpBelow uint64

	pause    time.Duration
	peers    []idspace.ID
	listed   time.Time // when the roots were last asked for peers
	announce time.Time // of the next digest to all nodes; zero if none is planned
}

// keepCopy keeps a message of another sender. The caller holds s.mu.
func (s *Service) keepCopy(from stream, m *wire.ServersMessage, h *wire.ServersHeader) {
	began := time.Now().Add(-milliseconds(m.AgeMs))
	k := &keptMessage{
		message: &wire.ServersMessage{Id: m.Id, Guid: m.Guid, App: m.App, Payload: m.Payload, Header: m.Header, Key: m.Key, Signature: m.Signature},
		header:  h, began: began, expires: began.Add(min(milliseconds(h.KeepMs), s.cfg.RepairTime)), multicast: m.ToAll,
	}
	ks := s.buffer.streams[from]
	if from.sender != s.cfg.Self && time.Until(k.expires) >= minQuiet && (ks == nil || !ks.kept.plus(ks.settled).has(h.Seq)) {
		s.keep(from, k, minQuiet)
		s.shrink()
	}
}

// hear records a message from the sender itself. The sender counts as silent after quiet.
func (s *Service) hear(from stream, m *wire.ServersMessage, h *wire.ServersHeader, quiet time.Duration) {
	sender := keyOf(from.sender, uint64(m.Run))
	s.heard.Add(sender, time.Now())
	s.mu.Lock()
	defer s.mu.Unlock()
	if ks := s.buffer.streams[from]; ks != nil {
		ks.run, ks.quiet, ks.helpBelow = sender, min(max(quiet, minQuiet), maxQuiet), max(ks.helpBelow, m.HelpBelow, h.First)
	}
}

// dropSettled frees the copies that all servers have.
func (s *Service) dropSettled(from stream, settled spans) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ks := s.buffer.streams[from]; ks != nil && from.sender != s.cfg.Self {
		ks.settled = ks.settled.plus(settled).newest(anyCount)
		for seq := range ks.kept.intersect(settled).all() {
			s.drop(ks.messages[seq])
		}
	}
}

// toOffer returns the copies that this node offers to the other servers.
func (s *Service) toOffer(ks *keptStream) spans {
	heard, _ := s.heard.Peek(ks.run)
	return planOffer(ks.kept, time.Since(heard) >= ks.quiet, ks.helpBelow)
}

// Rounds returns the number of rounds so far.
func (s *Service) Rounds() uint64 { return s.rounds.Load() }

// startRound starts a round of gossip with some servers of the stream that is due longest, if any.
// Its digest also covers other due streams, in the given random order, because their objects often
// have the same servers.
func (s *Service) startRound(ctx context.Context, due []*keptStream) {
	if len(due) == 0 || !s.runningRounds.TryAcquire(1) {
		return
	}
	ks, now := slices.MinFunc(due, func(a, b *keptStream) int { return a.next.Compare(b.next) }), time.Now()
	ks.pause = min(max(2*ks.pause, gossipInterval), maxGossipPause)
	ks.next = now.Add(ks.pause)
	everyone := !ks.announce.IsZero() && now.After(ks.announce)
	if ks.toAll && (everyone || ks.announce.IsZero()) {
		ks.postpone()
	}
	covered, digest := []*keptStream{ks}, &wire.ServersGossip{Guid: ks.GUID[:], App: ks.App, Sender: ks.sender[:], Has: s.toOffer(ks).pack()}
	room := min(wire.MaxDigests, int(s.pushes.Tokens())/minPushCost) // Offer only what can be relayed.
	for _, other := range due {
		if other != ks && !everyone && len(digest.More) < room {
			covered = append(covered, other)
			digest.More = append(digest.More, &wire.ServersDigest{Guid: other.GUID[:], App: other.App, Sender: other.sender[:], Has: s.toOffer(other).pack()})
		}
	}
	s.rounds.Add(1)
	s.group.Go(func() {
		defer s.runningRounds.Release(1)
		packed, peers := wire.Pack(digest), sample(s.peersOf(ctx, ks), gossipFanout)
		if everyone {
			peers = append(peers, s.askEveryone(ctx, packed)...)
		}
		calls := s.node.newCallGroup(maxRoundTimeout)
		for _, id := range peers {
			calls.start(ctx, func(ctx context.Context) { s.exchange(ctx, id, packed, covered) }, func() {})
		}
		calls.Wait()
	})
}

// postpone plans the next digest to all nodes. Short delays are exponentially rare, so that one of
// any number of servers is usually first, and its digest postpones the others.
func (r *rumor) postpone() {
	share := max(1+math.Log(1-rand.Float64())/10, 0)
	r.announce = time.Now().Add(maxQuiet + time.Duration(share*float64(announceInterval)))
}

// peersOf returns the other servers of a stream. If they are not known, the neighbors stand in.
func (s *Service) peersOf(ctx context.Context, ks *keptStream) []idspace.ID {
	s.mu.Lock()
	if !ks.toAll && time.Since(ks.listed) > peersTTL {
		ks.listed = time.Now()
		s.mu.Unlock()
		listed := s.listServers(ctx, ks.object)
		s.mu.Lock()
		ks.peers = listed
		if listed == nil {
			ks.listed = time.Now().Add(maxGossipPause - peersTTL)
		}
	}
	peers := ks.peers
	s.mu.Unlock()
	if peers == nil {
		return s.cfg.Neighbors()
	}
	return peers
}

// sample returns up to n random elements.
func sample(from []idspace.ID, n int) (some []idspace.ID) {
	for _, i := range rand.Perm(len(from))[:min(n, len(from))] {
		some = append(some, from[i])
	}
	return some
}

// listServers returns the other servers that the roots list, also those that appear dead.
func (s *Service) listServers(ctx context.Context, o object) (ids []idspace.ID) {
	q := overlay.QueryServers(ctx, s.node, pointers.Key(o), minRoundTimeout)
	defer q.Stop()
	<-q.Decided
	replies, _ := q.Results() // An error leaves the list empty.
	for _, r := range replies {
		ids = append(ids, wire.IDs(slices.Concat(r.Members, r.Clients, r.Silent))...)
	}
	slices.SortFunc(ids, idspace.Compare)
	return slices.DeleteFunc(slices.Compact(ids), func(id idspace.ID) bool { return id == s.cfg.Self })
}

// askEveryone multicasts a digest, and returns some of the servers that lack a message.
func (s *Service) askEveryone(ctx context.Context, digest []byte) []idspace.ID {
	ctx, cancel := context.WithTimeout(ctx, maxRoundTimeout)
	defer cancel()
	out, err := s.node.QueryAll(ctx, overlay.Prefix{}, gossipApp, digest)
	if err != nil {
		return nil
	}
	return sample(wire.IDs(resultOf(wholeOverlay()[0], out).answer.Lacking), maxConcurrentSends)
}

// exchange sends a digest to a server, and then the messages that it asks for.
func (s *Service) exchange(ctx context.Context, to idspace.ID, digest []byte, covered []*keptStream) {
	d, err := s.node.SendTo(ctx, to, gossipApp, digest)
	if err != nil {
		return
	}
	answer := readAnswer(d.Reply)
	var calls sync.WaitGroup
	calls.Go(func() { s.relay(ctx, to, covered[0], answer.Wants) })
	for _, w := range answer.MoreWants[:min(len(answer.MoreWants), len(covered))] {
		if w.Index < uint32(len(covered)-1) {
			calls.Go(func() { s.relay(ctx, to, covered[w.Index+1], w.Wants) })
		}
	}
	calls.Wait()
}

// relay sends a server the copies that it has asked for, until one fails.
func (s *Service) relay(ctx context.Context, to idspace.ID, ks *keptStream, wants []uint64) {
	var messages []*wire.ServersMessage
	s.mu.Lock()
	for seq := range planRelay(ks.kept, unpackSpans(wants)).all() {
		messages = append(messages, ks.messages[seq].copy(time.Time{}))
		ks.pause = 0
	}
	s.mu.Unlock()
	for _, m := range messages {
		if err := s.pushes.WaitN(ctx, max(len(m.Payload), minPushCost)); err != nil {
			return
		}
		if _, err := s.node.SendTo(ctx, to, gossipApp, wire.Pack(&wire.ServersGossip{Relayed: wire.Pack(m)})); err != nil {
			return
		}
	}
}

// handleGossip handles a relayed message, a notice or a digest.
func (s *Service) handleGossip(_ context.Context, in overlay.Inbound) ([]byte, error) {
	g, err := wire.Unpack(in.Payload, new(wire.ServersGossip))
	switch {
	case err != nil:
		return nil, err
	case g.Relayed != nil:
		return nil, s.receiveRelayed(g.Relayed, in)
	case g.Sender == nil:
		s.dropSettled(stream{in.From, objectOf(g.Guid, g.App)}, unpackSpans(g.Settled))
		return nil, nil
	}
	from, offered := stream{wire.ID(g.Sender), objectOf(g.Guid, g.App)}, unpackSpans(g.Has)
	wanted := s.unseen(from, offered)
	if !in.Multicast {
		answer := &wire.ServersAnswer{Wants: wanted.pack()}
		for i, d := range g.More {
			if wanted := s.unseen(stream{wire.ID(d.Sender), objectOf(d.Guid, d.App)}, unpackSpans(d.Has)); len(wanted) > 0 {
				answer.MoreWants = append(answer.MoreWants, &wire.ServersWants{Index: uint32(i), Wants: wanted.pack()})
			}
		}
		return wire.Pack(answer), nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ks := s.buffer.streams[from]; ks != nil && ks.toAll && len(s.toOffer(ks).minus(offered)) == 0 {
		ks.postpone()
	}
	if len(wanted) == 0 {
		return nil, nil
	}
	return wire.Pack(&wire.ServersAnswer{Lacking: s.cfg.Self[:]}), nil
}

// unseen returns the oldest of the offered messages that this node has yet to get. Those that it
// can only count as missed come after all others.
func (s *Service) unseen(from stream, offered spans) spans {
	if !s.node.Serves(pointers.Key(from.object)) {
		return nil
	}
	var skipped spans
	s.mu.Lock()
	if l := s.lines[from]; l != nil {
		skipped = slices.DeleteFunc(offered.intersect(l.unknown), span.isJump) // A digest may cover unused numbers.
		offered = offered.minus(l.closed).minus(l.waiting)
	}
	s.mu.Unlock()
	if wanted := s.oldestUnseen(from, offered); len(wanted) > 0 {
		return wanted
	}
	return s.oldestUnseen(from, skipped)
}

func (s *Service) oldestUnseen(from stream, offered spans) (wanted spans) {
	for seq := range offered.newest(16 * maxHeld).all() {
		wanted = wanted.plus(only(seq).when(s.inbox.outcomeOf(from.key(seq)) == unseen))
		if wanted.count() == maxPushes || len(wanted) == maxRuns {
			break
		}
	}
	return wanted
}

var errExpired = errors.New("the relayed message has expired, or the clocks differ by more than a minute")

// receiveRelayed accepts a message from another server.
func (s *Service) receiveRelayed(packed []byte, in overlay.Inbound) error {
	m, err := wire.Unpack(packed, new(wire.ServersMessage))
	if err != nil {
		return err
	}
	h, sender, err := s.verify(m)
	if err != nil || !s.node.Serves(pointers.Key(objectOf(m.Guid, m.App))) {
		return err
	}
	if !isRecent(h) {
		return errExpired
	}
	m.Subscribed, m.Repair = false, false // The signature does not cover these fields.
	m.KeepMs, m.ResentMs, m.AgeMs = 0, 0, max(m.AgeMs, inMilliseconds(time.Since(sentAt(h))), 1)
	in.From, in.Authenticated, in.Span = sender, true, nil
	_, _, err = s.admit(in, m, h, false)
	if errors.Is(err, ErrMaybeDuplicate) || errors.Is(err, errBacklog) {
		return nil // The following ones may be newer.
	}
	return err
}
