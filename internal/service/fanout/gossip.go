package fanout

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A server that has not heard that a message is settled sends digests to random other servers, and
// relays what they lack.

// gossipApp is the reserved application for digests, relayed messages and notices.
const gossipApp = "/tapestry/gossip"

const (
	// A node starts one round per gossipInterval at most, whatever the number of streams.
	gossipInterval = 250 * time.Millisecond
	gossipFanout   = 2
	// maxGossipPause limits the pause of a stream, which doubles while nobody lacks anything.
	maxGossipPause = 2 * time.Second
	peersTTL       = 10 * time.Second
	// maxPushes is the number of messages that one digest can lead to.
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

// gossip runs the rounds until ctx is done.
func (s *Service) gossip(ctx context.Context) {
	rounds := make(chan struct{}, maxRounds)
	for {
		select {
		case <-s.copies.added:
		case <-ctx.Done():
			return
		}
		for more := true; more && job.Sleep(ctx, gossipInterval); {
			var r *round
			if r, more = s.nextRound(); r == nil || len(rounds) == maxRounds {
				continue
			}
			rounds <- struct{}{}
			s.rounds.Add(1)
			s.group.Go(func() {
				s.runRound(ctx, r)
				<-rounds
			})
		}
	}
}

// Rounds returns the number of rounds so far.
func (s *Service) Rounds() uint64 { return s.rounds.Load() }

// A round is the gossip about one stream at one time.
type round struct {
	stream
	rumor  *rumor
	digest []byte
	peers  []idspace.ID
	// These say where further peers come from.
	neighbors, roots, everyone bool
}

// nextRound returns the round that is due longest, if any. more reports whether there are copies.
func (s *Service) nextRound() (next *round, more bool) {
	c, now := &s.copies, time.Now()
	limit := s.cfg.RepairBytes - s.repairs.size()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shrink(limit)
	var ripe spans
	for from, r := range c.streams {
		if r.next.After(now) || (next != nil && !r.next.Before(next.rumor.next)) {
			continue
		}
		if some := r.ripe(); len(some) > 0 {
			next, ripe = &round{stream: from, rumor: r}, some
		}
	}
	if next == nil {
		return nil, len(c.streams) > 0
	}
	r := next.rumor
	r.pause = min(max(2*r.pause, gossipInterval), maxGossipPause)
	r.next = now.Add(r.pause)
	next.digest = wire.Pack(&wire.ServersGossip{Guid: next.guid[:], App: next.app, Sender: next.sender[:], Has: ripe.covered(maxRuns).pack()})
	next.peers, next.neighbors = r.peers, r.toAll || len(r.peers) == 0
	if next.roots = !r.toAll && time.Since(r.listed) > peersTTL; next.roots {
		r.listed = now
	}
	if next.everyone = !r.announce.IsZero() && now.After(r.announce); r.toAll && (next.everyone || r.announce.IsZero()) {
		r.postpone()
	}
	return next, true
}

// postpone plans the next digest to all nodes. Short delays are exponentially rare, so that one of
// any number of servers is usually first, and its digest postpones the others.
func (r *rumor) postpone() {
	share := max(1+math.Log(1-rand.Float64())/10, 0)
	r.announce = time.Now().Add(maxQuiet + time.Duration(share*float64(announceInterval)))
}

func (s *Service) runRound(ctx context.Context, r *round) {
	if r.roots {
		r.peers = s.listServers(ctx, r.object)
		s.copies.mu.Lock()
		if r.rumor.peers = r.peers; r.peers == nil {
			r.rumor.listed = time.Now().Add(maxGossipPause - peersTTL)
		}
		s.copies.mu.Unlock()
	}
	if r.neighbors && (!r.roots || r.peers == nil) {
		r.peers = s.cfg.Neighbors()
	}
	if r.everyone {
		r.peers = append(s.askEveryone(ctx, r.digest), sample(r.peers, gossipFanout)...)
	} else {
		r.peers = sample(r.peers, gossipFanout)
	}
	calls := newCallGroup(maxRoundTimeout)
	for _, id := range r.peers {
		calls.start(ctx, func(ctx context.Context) { s.exchange(ctx, id, r) }, func() {})
	}
	calls.wait()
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
	q := overlay.QueryServers(ctx, s.node, pointers.Key{GUID: o.guid, App: o.app}, minRoundTimeout)
	defer q.Stop()
	<-q.Decided
	replies, _ := q.Results() // Without replies, the neighbors stand in.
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
func (s *Service) exchange(ctx context.Context, to idspace.ID, r *round) {
	d, err := s.node.SendTo(ctx, to, gossipApp, r.digest)
	if err != nil {
		return
	}
	for seq := range unpackSpans(readAnswer(d.Reply).Wants).newest(maxPushes).all() {
		m := s.copies.relayed(r.stream, seq)
		if m == nil {
			continue
		}
		if s.pushes.WaitN(ctx, max(len(m.Payload), minPushCost)) != nil {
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
		s.copies.settle(stream{in.From, objectOf(g.Guid, g.App)}, unpackSpans(g.Settled))
		return nil, nil
	}
	from, offered := stream{wire.ID(g.Sender), objectOf(g.Guid, g.App)}, unpackSpans(g.Has)
	if !s.node.Serves(pointers.Key{GUID: from.guid, App: from.app}) {
		return nil, nil
	}
	wanted := s.unseen(from, offered)
	if !in.Multicast {
		return wire.Pack(&wire.ServersAnswer{Wants: wanted.pack()}), nil
	}
	s.copies.mu.Lock()
	defer s.copies.mu.Unlock()
	if r := s.copies.streams[from]; r != nil && r.toAll && len(r.ripe().minus(offered)) == 0 {
		r.postpone()
	}
	if len(wanted) == 0 {
		return nil, nil
	}
	return wire.Pack(&wire.ServersAnswer{Lacking: s.cfg.Self[:]}), nil
}

var errExpired = errors.New("the relayed message has expired, or the clocks differ by more than a minute")

// receiveRelayed accepts a message from another server.
func (s *Service) receiveRelayed(packed []byte, in overlay.Inbound) error {
	m, err := wire.Unpack(packed, new(wire.ServersMessage))
	if err != nil {
		return err
	}
	h, sender, err := s.verify(m)
	if err != nil || !s.node.Serves(pointers.Key{GUID: wire.ID(m.Guid), App: m.App}) {
		return err
	}
	if !isRecent(h) {
		return errExpired
	}
	m.KeepMs, m.ResentMs, m.AgeMs = 0, 0, max(m.AgeMs, uint32(max(time.Since(sentAt(h)).Milliseconds(), 1)))
	in.From, in.Authenticated, in.Span = sender, true, nil
	_, _, err = s.startHandler(in, m, h, false)
	if errors.Is(err, ErrMaybeDuplicate) || errors.Is(err, errBacklog) {
		return nil // The following ones may be newer.
	}
	return err
}
