package fanout

import (
	"slices"
	"testing"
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
	s.lines[from] = &line{closed: between(0, first+1), unknown: between(last+1, first)}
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

func headerOf(first, seq uint64, held spans) *wire.ServersHeader {
	return &wire.ServersHeader{First: first, Seq: seq, Held: held.newest(maxHeld).pack()}
}

// accept lets a message of the run that begins with first arrive.
func (d *desk) accept(t *testing.T, first, seq uint64, held spans) {
	t.Helper()
	if out := d.arrive(new(wire.ServersMessage), headerOf(first, seq, held)); out != "" {
		t.Fatalf("message %d: %s", seq, out)
	}
}

// Only the messages after a gap count towards the limit. If a long queue made the server refuse
// them, the gap would never close, and no call would wait for the queue to shrink.
func TestBacklogLimitCountsOnlyMessagesAfterGap(t *testing.T) {
	t.Parallel()
	d := newDesk(4 * maxWaiting)
	const gap = 1 + maxWaiting
	for seq := uint64(1); seq <= gap+maxWaiting; seq++ {
		if seq != gap {
			d.accept(t, 1, seq, between(1, seq))
		}
	}
	const next = gap + maxWaiting + 1
	if d.arrive(new(wire.ServersMessage), headerOf(1, next, between(1, next))) != "full" {
		t.Errorf("more than %d messages wait for a missing one", maxWaiting)
	}
	d.accept(t, 1, gap, between(1, gap))
	d.accept(t, 1, next, between(1, next))
}

// Message 5 lacks its predecessor 4, and a later one arrives. Its call never waits for the gap.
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
		d := newDesk(2)
		d.accept(t, 1, 5, only(4))
		d.accept(t, c.first, c.seq, c.held)
		latest := d.queue.turns[1]
		d.waiting = d.waiting.plus(latest.held.minus(only(4))) // Only 4 is missing.
		if _, _, wait := d.next(d.now); wait != c.wait {
			t.Errorf("%s: the message waits %v, want %v", c.name, wait, c.wait)
		}
		if c.wait > 0 && d.untilBehind(latest, creditPerCall, stallTimeout, d.now) > 0 {
			t.Errorf("%s: the call waits", c.name)
		}
	}
}

// A message was skipped as older than the subscription, but then an even older one is delivered.
func TestMissedCountsFromOldestDeliveredMessage(t *testing.T) {
	t.Parallel()
	d := newDesk(4 * maxWaiting)
	d.accept(t, 1, 9, between(5, 9))
	repaired := func(seq uint64) *turn {
		return d.place(&wire.ServersMessage{Repair: true}, headerOf(1, seq, nil), true, d.now)
	}
	d.refuse(repaired(4))
	d.refuse(repaired(7))
	d.enter(repaired(5), true)
	if _, missed, _ := d.next(d.now); missed != 1 {
		t.Errorf("%d messages were missed, want 1", missed)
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
