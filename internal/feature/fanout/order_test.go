package fanout

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// serving is a Node that serves all objects.
type serving struct{ Node }

func (serving) Serves(pointers.Key) bool { return true }

// The messages of a forgotten run never take the place of those that can still be delivered.
func TestUnseenPrefersDeliverableMessages(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), serving{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	const last, first = 10, 5 * minJump // the last one handled of the old run; the new run's first
	var from stream
	s.orders[from] = &line{order: &order{closed: between(0, first+1), unknown: between(last+1, first)}}
	for _, c := range []struct {
		name          string
		offered, want spans
	}{
		{"the old run", between(last, last+3), between(last+1, last+3)},
		{"both runs", between(last, last+3).plus(between(first, first+2)), only(first + 1)},
		{"a digest that covers the jump", between(last, first+2), only(first + 1)},
		{"the same, without news", between(last, first+1), nil},
	} {
		if got := s.unseen(from, c.offered); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

// A receiver orders the messages of one stream, without handlers.
type receiver struct {
	*Service
	t *testing.T
}

func newReceiver(t *testing.T) receiver {
	s, err := Open(t.Context(), serving{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	return receiver{s, t}
}

// turn returns the turn of a message of the run that begins with first.
func (r receiver) turn(first, seq uint64, held spans) (t *ticket, full bool) {
	h := &wire.ServersHeader{First: first, Seq: seq, Held: held.newest(maxHeld).pack(), TimeoutMs: 1000}
	return r.turnOf(stream{}, &wire.ServersMessage{}, h, true)
}

func (r receiver) enter(first, seq uint64, held spans) *ticket {
	r.t.Helper()
	t, full := r.turn(first, seq, held)
	if full || !t.enter() {
		r.t.Fatalf("message %d was refused", seq)
	}
	return t
}

// Only the messages after a gap count towards the limit. If a long queue made the server refuse
// them, the gap would never close, and no call would wait for the queue to shrink.
func TestBacklogLimitCountsOnlyMessagesAfterGap(t *testing.T) {
	t.Parallel()
	r := newReceiver(t)
	const gap = 1 + maxWaiting
	for seq := uint64(1); seq <= gap+maxWaiting; seq++ {
		if seq != gap {
			r.enter(1, seq, between(1, seq))
		}
	}
	const next = gap + maxWaiting + 1
	if _, full := r.turn(1, next, between(1, next)); !full {
		t.Errorf("more than %d messages wait for a missing one", maxWaiting)
	}
	r.enter(1, gap, between(1, gap))
	r.enter(1, next, between(1, next))
}

// Message 5 lacks its predecessor 4, and a later message arrives. The call of that one never waits.
func TestGapEndsWhenSenderHasDroppedMessage(t *testing.T) {
	t.Parallel()
	var manyRuns spans
	for i := range uint64(maxRuns + 1) {
		manyRuns = manyRuns.plus(only(4 + 2*i))
	}
	for _, c := range []struct {
		name       string
		first, seq uint64
		held       spans
		wait       time.Duration
	}{
		{"it is still held", 1, 6, between(4, 6), GapTimeout},
		{"it has expired", 1, 6, only(5), 0},
		{"all have expired", 1, 6, nil, 0},
		{"the list has too many messages", 1, 5 + maxHeld, between(4, 5+maxHeld), GapTimeout},
		{"the list has too many runs", 1, 100, manyRuns, GapTimeout},
		{"the sender has restarted, so other servers may have it", minJump, minJump, nil, GapTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, began := newReceiver(t), time.Now()
			oldest := r.enter(1, 5, only(4))
			waited := make(chan time.Duration, 1)
			go func() {
				if _, err := oldest.await(t.Context()); err != nil {
					t.Error(err)
				}
				waited <- time.Since(began)
			}()
			synctest.Wait()
			latest := r.enter(c.first, c.seq, c.held)
			latest.Lock()
			latest.waiting = latest.waiting.plus(latest.turn.held.minus(only(4))) // Only 4 is missing.
			latest.Unlock()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			latest.isBehind(ctx, creditPerCall)
			if ctx.Err() != nil {
				t.Errorf("%s: the call waits", c.name)
			}
			if got := <-waited; got != c.wait {
				t.Errorf("%s: the message has waited %v, want %v", c.name, got, c.wait)
			}
		})
	}
}

// A message was skipped as older than the subscription, but then an even older one is delivered.
func TestMissedCountsFromOldestDeliveredMessage(t *testing.T) {
	t.Parallel()
	r := newReceiver(t)
	r.enter(1, 9, between(5, 9))
	repaired := func(seq uint64) *ticket {
		turn, _ := r.turnOf(stream{}, &wire.ServersMessage{Repair: true}, &wire.ServersHeader{First: 1, Seq: seq}, true)
		return turn
	}
	repaired(4).refuse()
	repaired(7).refuse()
	oldest := repaired(5)
	oldest.enter()
	if missed, err := oldest.await(t.Context()); missed != 1 || err != nil {
		t.Errorf("got %d, %v; want 1 missed message", missed, err)
	}
}

// A server that a root has listed during the call gets the message later, whatever it has answered.
func TestBacklogOfListedServerIsNotStale(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), serving{}, Config{RepairBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	expires := time.Now().Add(time.Hour)
	restarting, withdrawn := idspace.ID{1}, idspace.ID{2}
	d := &delivery{
		keptMessage: &keptMessage{message: new(wire.ServersMessage), header: &wire.ServersHeader{Seq: 1}, expires: expires},
		servers:     map[idspace.ID]*recipient{},
	}
	d.startWith(audience{servers: []knownServer{{id: restarting}, {id: withdrawn}}, at: time.Now()})
	d.addRecipients(restarting[:], true)
	for id, to := range d.servers {
		d.applyServerAnswer(id, to, new(wire.ServersAnswer), nil)
	}
	s.end(d, expires)
	for id, want := range map[idspace.ID]bool{restarting: true, withdrawn: false} {
		if got := s.buffer.streams[stream{}].backlogs[id].subscribed.has(1); got != want {
			t.Errorf("%v counts as subscribed: %v, want %v", id, got, want)
		}
	}
}
