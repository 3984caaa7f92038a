package fanout

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// repairInterval is how often a sender tries a server that lacks messages.
const repairInterval = 2 * time.Second

// A backlog is what a sender knows about a server that has not confirmed all its messages.
type backlog struct {
	lacked     spans
	confirmed  spans
	queued     spans // they wait at the server
	attempted  spans // a copy may have arrived
	subscribed spans // the server was known during their calls
	draining   bool
}

// repair sends the kept messages to the servers that may lack them, until ctx is done.
func (s *Service) repair(ctx context.Context) {
	for {
		select {
		case <-s.buffer.added:
		case <-ctx.Done():
			return
		}
		for job.Sleep(ctx, gossipInterval) && s.startRepairs(ctx) {
		}
	}
}

// startRepairs starts the work that is due. It reports whether any messages are kept.
func (s *Service) startRepairs(ctx context.Context) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	var rumors []*keptStream
	for _, ks := range s.buffer.streams {
		for _, k := range ks.messages {
			if !now.Before(k.expires) {
				s.drop(k)
			}
		}
		switch {
		case ks.next.After(now):
		case ks.sender == s.cfg.Self:
			ks.next = now.Add(repairInterval)
			s.repairOwn(ks)
			if ks.toAll && !ks.searching {
				ks.searching = s.group.Go(func() { s.search(ctx, ks) })
			}
		case len(s.toOffer(ks)) > 0:
			rumors = append(rumors, ks)
		}
	}
	s.startRound(ctx, rumors)
	s.shrink()
	return len(s.buffer.streams) > 0
}

// lacks records that a server lacks some of the messages of ks, and returns its backlog.
func (s *Service) lacks(ks *keptStream, id idspace.ID, messages spans) *backlog {
	b := ks.backlogs[id]
	if b == nil {
		b = new(backlog)
		if len(ks.kept) > 0 && len(ks.backlogs) < wire.MaxServers {
			ks.backlogs[id] = b
			s.buffer.bytes += backlogOverhead
		}
	}
	b.lacked, b.queued = b.lacked.plus(messages.intersect(ks.kept)), b.queued.minus(messages)
	return b
}

// repairOwn drains the backlogs, and settles the messages that all servers have. It keeps those
// that were multicast, because a server that is down is not known.
func (s *Service) repairOwn(ks *keptStream) {
	confirmed := ks.kept
	for id, b := range ks.backlogs {
		for _, set := range []*spans{&b.lacked, &b.confirmed, &b.queued, &b.attempted, &b.subscribed} {
			*set = set.intersect(ks.kept)
		}
		confirmed = confirmed.minus(b.lacked.minus(b.confirmed))
		if len(b.lacked) == 0 && len(ks.kept) > 0 {
			delete(ks.backlogs, id)
			s.buffer.bytes -= backlogOverhead
		}
		s.drain(ks, id, b)
	}
	for seq := range confirmed.all() {
		k := ks.messages[seq]
		if k.listed && (!k.multicast || ks.found.has(seq)) {
			s.settle(ks.object, seq)
		}
		if !k.multicast {
			s.drop(k)
		}
	}
}

// offer sends a server the kept messages to o that it asks for, and the others that it lacks.
func (s *Service) offer(id idspace.ID, o object, wants spans) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ks := s.buffer.streams[stream{s.cfg.Self, o}]; ks != nil {
		s.drain(ks, id, s.lacks(ks, id, wants))
	}
}

// drain sends a server its backlog in the background, unless that is in progress. The first message
// probes the server, so an unresponsive one costs one message per attempt, however many it has
// missed.
func (s *Service) drain(ks *keptStream, id idspace.ID, b *backlog) {
	all := planResend(ks.kept, b)
	if b.draining || len(all) == 0 {
		return
	}
	b.draining = s.group.Go(func() {
		var stop atomic.Bool
		var calls errgroup.Group
		calls.SetLimit(maxConcurrentSends)
		stop.Store(!s.resend(ks, id, b, all[0].lo))
		for seq := range all.minus(only(all[0].lo)).all() {
			if stop.Load() {
				break
			}
			calls.Go(func() error {
				stop.CompareAndSwap(false, !s.resend(ks, id, b, seq))
				return nil
			})
		}
		_ = calls.Wait() // always nil
		s.mu.Lock()
		defer s.mu.Unlock()
		b.draining = false
	})
}

// resend sends a message to a server again. It reports whether to continue with the next.
func (s *Service) resend(ks *keptStream, id idspace.ID, b *backlog, seq uint64) (ok bool) {
	s.mu.Lock()
	k, subscribed, attempted := ks.messages[seq], b.subscribed.has(seq), b.attempted.has(seq)
	s.mu.Unlock()
	if k == nil || !time.Now().Before(k.expires) {
		return true
	}
	var firstSent time.Time
	if attempted || k.multicast {
		firstSent = k.began
	}
	m := k.copy(firstSent)
	m.Repair, m.Subscribed = true, subscribed
	ctx, cancel := context.WithTimeout(s.group.Context(), minRoundTimeout)
	defer cancel()
	answer, err := s.node.sendToServer(ctx, id, m, minRoundTimeout)
	ok = isPermanent(err) || (err == nil && !isEmpty(answer))
	if ok {
		s.unresponsive.Remove(id)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if mayHaveArrived(answer, err) {
		b.attempted = b.attempted.plus(only(seq))
	}
	switch {
	case !ok:
	case err != nil:
		b.confirmed = b.confirmed.plus(only(seq))
	case answer.Waiting: // A restart would lose it.
		b.queued = b.queued.plus(only(seq))
		s.lacks(ks, id, unpackSpans(answer.Wants))
	default:
		b.confirmed = b.confirmed.plus(only(seq)).plus(b.queued.intersect(predecessors(k.header)))
	}
	return ok
}
