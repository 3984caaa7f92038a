package fanout

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// maxHeld is the number of predecessors that a header lists. They list the earlier ones.
	maxHeld = 1024
	// minJump separates the numbers of two runs, because a crash may have left some unrecorded.
	minJump = 1 << 20
	// noticeDelay is the least time that the news that a message is settled waits for the next
	// message.
	noticeDelay = 200 * time.Millisecond
	// A sender counts as silent after a time between minQuiet and maxQuiet. The latter exceeds the
	// first round of a call.
	minQuiet = time.Second
	maxQuiet = 5 * time.Second
	// streamTTL is how long a stream is remembered at least. No copy of a message lasts longer.
	streamTTL = MaxSendTime + MaxRepairTime + dedupMargin
)

// An outStream is a stream of this node. A message is settled once all known servers have it.
// Service.mu guards it.
type outStream struct {
	// The numbers of a run start at its time in microseconds, so they exceed those of earlier runs.
	first, next     uint64
	used            time.Time
	running         spans // their calls have not returned
	long            spans // those that have lasted noticeDelay
	unknown         spans // an earlier run may have used them
	inherited       spans // of earlier runs; a server may get them until inheritedUntil
	inheritedUntil  time.Time
	unsaved, saving bool // see Service.note

	settled spans
	untold  bool // no message or notice has had all of settled
	holders map[idspace.ID]bool
	toAll   bool // any node may be a holder
	notice  *time.Timer
	rootRTT time.Duration // about the shortest recent query to the roots
	work    time.Duration // of the slowest server in the last multicast
}

// stream returns the stream for o. The caller holds s.mu.
func (s *Service) stream(o object) *outStream {
	if st := s.outbox[o]; st != nil {
		return st
	}
	last := s.inbox.note(keyOf(idspace.ID{}, o.id(0)))
	lastHeld := sentAt(last).Add(-s.cfg.RepairTime) // It is later than now if the clock was set back.
	first := max(uint64(max(time.Now().UnixMicro(), lastHeld.UnixMicro(), 0)), last.GetSeq()+minJump)
	st := &outStream{
		first: first, next: first, unknown: between(last.GetSeq(), first).plus(unpackSpans(last.GetRunning())).newest(anyCount),
		inherited: unpackSpans(last.GetHeld()), inheritedUntil: sentAt(last), holders: map[idspace.ID]bool{}, rootRTT: minQuiet / 4,
		notice: time.AfterFunc(streamTTL, func() { s.group.Go(func() { s.tell(s.group.Context(), o) }) }),
	}
	st.notice.Stop()
	s.outbox[o] = st
	return st
}

// held returns the messages to o whose calls have returned, and that a server may still get.
func (s *Service) held(o object) (held spans) {
	if st := s.stream(o); time.Now().Before(st.inheritedUntil) {
		held = st.inherited
	}
	if ks := s.buffer.streams[stream{s.cfg.Self, o}]; ks != nil {
		held = held.plus(ks.kept)
	}
	return held
}

// begin numbers and signs the message of d, whose call has the given timeout.
func (s *Service) begin(d *delivery, timeout time.Duration) {
	s.mu.Lock()
	s.calls++
	st, held := s.stream(d.object), s.held(d.object)
	d.header = &wire.ServersHeader{
		Seq: st.next, First: st.first, Running: st.running.covered(maxRuns).pack(), Held: held.newest(maxHeld).pack(), Unknown: st.unknown.pack(),
		SentMs: uint64(max(time.Now().UnixMilli(), 0)), TimeoutMs: max(inMilliseconds(timeout), 1),
	}
	m := d.message
	m.Id, m.Run, m.Settled = d.id(st.next), s.run, st.settled.newest(anyCount).pack()
	if dropped := between(st.first, st.next).minus(st.settled).minus(st.running).minus(held); len(dropped) > 0 {
		m.HelpBelow = dropped[len(dropped)-1].hi
	}
	// A stalled branch of a multicast delays many servers, so their help must come early. A slow
	// server answers the multicast, and then a direct message.
	m.QuietMs = inMilliseconds(min(minQuiet/2+4*st.rootRTT+2*st.work, maxQuiet))
	st.used, st.running, st.next, st.untold = time.Now(), st.running.plus(only(st.next)), st.next+1, false
	st.notice.Stop()
	s.mu.Unlock()
	if s.canKeep(m) {
		d.header.KeepMs = inMilliseconds(s.cfg.RepairTime)
	}
	s.sign(m, d.header)
}

func (s *Service) canKeep(m *wire.ServersMessage) bool {
	return len(m.Payload)+messageOverhead+backlogOverhead <= s.cfg.RepairBytes
}

// noteLong persists that the call of d is long, so that its message outlives a crash.
func (s *Service) noteLong(d *delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.stream(d.object)
	st.long = st.long.plus(only(d.header.Seq)).intersect(st.running)
	s.note(d.object)
}

// progress records the result of a round of d.
func (s *Service) progress(d *delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.stream(d.object)
	st.rootRTT += st.rootRTT / 8
	if d.rootRTT > 0 {
		st.rootRTT = min(st.rootRTT, d.rootRTT)
	}
	st.work, st.toAll = d.work, st.toAll || d.multicast
	for id := range d.servers {
		if len(st.holders) < wire.MaxServers {
			st.holders[id] = true
		}
	}
	if d.listed && len(d.unconfirmedServers())+len(d.subtrees)+len(d.unconfirmed)+len(d.unreachable) == 0 {
		s.settle(d.object, d.header.Seq) // Handlers may still be running.
	}
}

// end records that the call of d returns. It keeps the message until expires, if a server may lack
// it.
func (s *Service) end(d *delivery, expires time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st, seq, lacking := s.stream(d.object), only(d.header.Seq), d.unconfirmedServers()
	st.running, st.long = st.running.minus(seq), st.long.minus(seq)
	s.note(d.object)
	if expires.Before(d.expires) { // Servers rely on the earlier time.
		d.expires = expires
	}
	if expires.IsZero() && len(lacking) > 0 {
		s.run++
	}
	if (len(lacking) == 0 && !d.multicast) || !time.Now().Before(d.expires) {
		return
	}
	ks := s.keep(stream{s.cfg.Self, d.object}, d.keptMessage, repairInterval)
	ks.incomplete, ks.unreachable = ks.incomplete || d.incomplete, distinct(append(ks.unreachable, d.unreachable...))
	for _, id := range lacking {
		b, to := s.lacks(ks, id, seq), d.servers[id]
		b.queued = b.queued.plus(seq.when(to.queued))
		b.attempted = b.attempted.plus(seq.when(!to.maybeAt.IsZero()))
		b.subscribed = b.subscribed.plus(seq.when(to.subscribed || to.published))
	}
	s.shrink()
}

// note persists, in the background, what the messages of the next run must follow. Calls during a
// write share the next one. The caller holds s.mu.
func (s *Service) note(o object) {
	st := s.stream(o)
	st.unsaved = true
	if st.saving || s.cfg.Datastore == nil {
		return
	}
	st.saving = s.group.Go(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for st.unsaved {
			st.unsaved = false
			held, until := s.held(o).plus(st.long).newest(maxHeld), st.inheritedUntil
			if len(held.minus(st.inherited)) > 0 {
				until = time.Now().Add(s.cfg.RepairTime)
			}
			note := wire.Pack(&wire.ServersHeader{Seq: st.next, Running: st.unknown.pack(), Held: held.pack(), SentMs: uint64(max(until.UnixMilli(), 0))})
			s.unlocked(func() { s.inbox.putNote(s.group.Context(), keyOf(idspace.ID{}, o.id(0)), note) })
		}
		st.saving = false
	})
}

// settle lets the servers free their copies of a message. They learn of it from the next message,
// or from a notice before this node counts as silent. The caller holds s.mu.
func (s *Service) settle(o object, seq uint64) {
	st := s.stream(o)
	if st.settled.has(seq) {
		return
	}
	st.settled = st.settled[max(len(st.settled)-maxHeld, 0):].plus(only(seq))
	if !st.untold && st.toAll {
		st.notice.Reset(noticeDelay)
	} else if !st.untold {
		st.notice.Reset(max(noticeDelay, minRoundTimeout-time.Since(st.used)))
	}
	st.untold = s.cfg.Key != nil
}

// tell sends the news of the settled messages to their holders, unless a message has done so.
func (s *Service) tell(ctx context.Context, o object) {
	s.mu.Lock()
	st := s.stream(o)
	holders, toAll, untold := slices.Collect(maps.Keys(st.holders)), st.toAll, st.untold
	notice := wire.Pack(&wire.ServersGossip{Guid: o.GUID[:], App: o.App, Settled: st.settled.newest(anyCount).pack()})
	st.untold = false
	if untold && len(s.held(o))+len(st.running) == 0 {
		clear(st.holders)
		st.toAll = false
	}
	s.mu.Unlock()
	if !untold {
		return
	}
	calls := s.node.newCallGroup(minRoundTimeout) // A server that misses the news gossips until its copy expires.
	if toAll {
		calls.start(ctx, func(ctx context.Context) { _, _ = s.node.QueryAll(ctx, overlay.Prefix{}, gossipApp, notice) }, func() {})
	}
	for _, id := range holders {
		if id != s.cfg.Self && !s.unresponsive.has(id) {
			calls.start(ctx, func(ctx context.Context) { _, _ = s.node.SendTo(ctx, id, gossipApp, notice) }, func() {})
		}
	}
	calls.Wait()
}

// Flush sends the news that is waiting for a next message. It takes at most a second.
func (s *Service) Flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var calls sync.WaitGroup
	s.mu.Lock()
	for o, st := range s.outbox {
		if st.untold {
			calls.Go(func() { s.tell(ctx, o) })
		}
	}
	s.mu.Unlock()
	calls.Wait()
}
