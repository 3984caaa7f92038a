package fanout

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// maxHeld is the number of predecessors that a header lists. They list the earlier ones.
	maxHeld = 1024
	// minJump separates the numbers of two runs, because a crash may have left some unrecorded.
	minJump = 1 << 20
	// noticeDelay is how long the news that a message is settled waits for the next message.
	noticeDelay = 200 * time.Millisecond
	// A server waits between minQuiet and maxQuiet for that news before it gossips.
	minQuiet = time.Second
	maxQuiet = 5 * time.Second
	// streamTTL is how long a stream is remembered after its last message. No copy lasts longer.
	streamTTL = MaxSendTime + MaxRepairTime + dedupMargin
)

// An outbox holds the streams of this node. A message is settled once all known servers have it.
type outbox struct {
	mu      sync.Mutex
	streams map[object]*outStream
}

type outStream struct {
	// The numbers of a run start at its time in microseconds, so they exceed those of earlier runs.
	first, next uint64
	used        time.Time
	running     spans // their calls have not returned, as far as this run knows
	held        spans // their calls have returned, and a server may still get them
	heldUntil   time.Time
	inherited   time.Time // when held loses the messages of earlier runs
	noted       bool      // the datastore has some of held

	settled spans
	untold  bool // no message or notice has had all of settled
	holders map[idspace.ID]bool
	toAll   bool // any node may be a holder
	notice  *time.Timer
	rootRTT time.Duration // about the shortest recent query to the roots
}

// stream returns the stream for o. The caller holds s.outbox.mu.
func (s *Service) stream(o object) *outStream {
	st := s.outbox.streams[o]
	if st != nil {
		return st
	}
	st = &outStream{first: uint64(max(time.Now().UnixMicro(), 1)), holders: map[idspace.ID]bool{}, rootRTT: minQuiet / 4}
	last, err := wire.Unpack(s.inbox.note(keyOf(idspace.ID{}, o.id(0))), new(wire.ServersHeader))
	if err == nil {
		st.first = max(st.first, last.Seq+minJump)
		st.held, st.inherited = unpackSpans(last.Held), time.UnixMilli(int64(last.SentMs))
		st.heldUntil = st.inherited
	}
	if s.cfg.Datastore != nil { // An earlier run has noted each call that has returned.
		st.running = between(last.GetSeq(), st.first).plus(unpackSpans(last.GetRunning()))
	}
	st.next = st.first
	s.outbox.streams[o] = st
	return st
}

// begin numbers and signs the message of d.
func (s *Service) begin(d *delivery) {
	s.outbox.mu.Lock()
	st := s.stream(d.object())
	if time.Now().After(st.inherited) {
		st.held = st.held.minus(between(0, st.first))
	}
	d.seq = st.next
	h := &wire.ServersHeader{
		Seq: d.seq, First: st.first, Running: st.running.covered(maxRuns).pack(), Held: st.held.newest(maxHeld).pack(),
		SentMs: uint64(max(time.Now().UnixMilli(), 0)),
	}
	st.next++
	st.used, st.running, st.untold = time.Now(), st.running.plus(only(d.seq)), false
	d.message.Id, d.message.Settled = d.object().id(d.seq), st.settled.pack()
	d.message.QuietMs = uint32(min(max(minQuiet/2+4*st.rootRTT, minQuiet), maxQuiet).Milliseconds())
	s.outbox.mu.Unlock()
	if s.cfg.RepairBytes >= len(d.message.Payload)+deliveryOverhead+recipientOverhead {
		h.KeepMs = uint32(s.cfg.RepairTime.Milliseconds())
	}
	s.sign(d.message, h)
	d.relayed = d.message.Header != nil && milliseconds(h.KeepMs) >= minQuiet
}

// end records that the call of d returns. If held is set, a server may still get the message.
func (s *Service) end(d *delivery, held bool) {
	o := d.object()
	s.outbox.mu.Lock()
	st := s.stream(o)
	st.running, st.toAll = st.running.minus(only(d.seq)), st.toAll || d.multicast
	if st.rootRTT += st.rootRTT / 8; d.rootRTT > 0 {
		st.rootRTT = min(st.rootRTT, d.rootRTT)
	}
	st.addHolders(d)
	if held {
		st.held, st.heldUntil = st.held.plus(only(d.seq)), time.Now().Add(s.cfg.RepairTime)
	}
	settled := d.listed && d.unanswered() == 0 && (d.multicast || !held)
	st.noted = st.noted || held
	s.outbox.mu.Unlock()
	if settled {
		s.settle(o, d.seq)
	}
	s.noteHeld(o)
}

func (st *outStream) addHolders(d *delivery) {
	for id := range d.servers {
		if len(st.holders) < wire.MaxServers {
			st.holders[id] = true
		}
	}
}

// release records that the repair queue has dropped d.
func (s *Service) release(d *delivery) {
	o := d.object()
	s.outbox.mu.Lock()
	st := s.stream(o)
	st.held = st.held.minus(only(d.seq))
	st.addHolders(d)
	obsolete := st.noted && len(st.held) == 0
	st.noted = st.noted && !obsolete
	s.outbox.mu.Unlock()
	if d.listed && time.Now().Before(d.expires) {
		s.settle(o, d.seq)
	}
	if obsolete {
		s.group.Go(func() { s.noteHeld(o) })
	}
}

// noteHeld persists what the messages of the next run must follow.
func (s *Service) noteHeld(o object) {
	s.inbox.putNote(s.group, keyOf(idspace.ID{}, o.id(0)), func() []byte {
		s.outbox.mu.Lock()
		defer s.outbox.mu.Unlock()
		st := s.stream(o)
		return wire.Pack(&wire.ServersHeader{
			Seq: st.next, Running: st.running.newest(1 << 62).pack(), Held: st.held.newest(maxHeld).pack(), SentMs: uint64(max(st.heldUntil.UnixMilli(), 0)),
		})
	})
}

// settle lets the servers free their copies of a message.
func (s *Service) settle(o object, seq uint64) {
	s.outbox.mu.Lock()
	defer s.outbox.mu.Unlock()
	st := s.stream(o)
	if st.settled.has(seq) {
		return
	}
	st.settled, st.untold = st.settled.plus(only(seq)).newest(1<<62), s.cfg.Key != nil
	if st.notice == nil {
		st.notice = time.AfterFunc(noticeDelay, func() { s.group.Go(func() { s.tell(s.group.Context(), o) }) })
	}
}

// tell sends the news of the settled messages to their holders, unless a message has done so.
func (s *Service) tell(ctx context.Context, o object) {
	s.outbox.mu.Lock()
	st := s.stream(o)
	holders, toAll, untold := slices.Collect(maps.Keys(st.holders)), st.toAll, st.untold
	notice := wire.Pack(&wire.ServersGossip{Guid: o.guid[:], App: o.app, Settled: st.settled.pack()})
	if st.notice, st.untold = nil, false; untold && len(st.held)+len(st.running.minus(between(0, st.first))) == 0 {
		clear(st.holders)
		st.toAll = false
	}
	s.outbox.mu.Unlock()
	if !untold {
		return
	}
	calls := newCallGroup(minRoundTimeout) // A server that misses the news gossips until its copy expires.
	if toAll {
		calls.start(ctx, func(ctx context.Context) { _, _ = s.node.QueryAll(ctx, overlay.Prefix{}, gossipApp, notice) }, func() {})
	}
	for _, id := range holders {
		if id != s.cfg.Self && !s.unresponsive.has(id) {
			calls.start(ctx, func(ctx context.Context) { _, _ = s.node.SendTo(ctx, id, gossipApp, notice) }, func() {})
		}
	}
	calls.wait()
}

// Flush sends the news that is waiting for a next message. It takes at most a second.
func (s *Service) Flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var calls sync.WaitGroup
	s.outbox.mu.Lock()
	for o, st := range s.outbox.streams {
		if st.untold {
			calls.Go(func() { s.tell(ctx, o) })
		}
	}
	s.outbox.mu.Unlock()
	calls.Wait()
}

func (b *outbox) sweep() {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.streams, func(_ object, st *outStream) bool { return time.Since(st.used) > streamTTL })
}
