package fanout

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// inMesh runs a test between two greetings, and checks the number of missed messages.
func inMesh(t *testing.T, missed int, test func(t *testing.T, w *mesh, a, b *member)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newMesh(t, 2)
		w.greet(2)
		test(t, w, w.members[0], w.members[1])
		w.settle()
		w.greet(2)
		if got := w.checkCounts(); got != missed {
			t.Errorf("%d messages were missed, want %d", got, missed)
		}
	})
}

// Concurrent calls wait for their turns, also at a sender that subscribes itself.
func TestConcurrentCallsAreAllHandled(t *testing.T) {
	t.Parallel()
	inMesh(t, 0, func(t *testing.T, _ *mesh, a, _ *member) {
		var calls sync.WaitGroup
		for range 16 {
			calls.Go(func() {
				for range 3 {
					if r := a.send(t.Context(), 0, time.Minute, working(publishStallTimeout-time.Millisecond)); r != (Report{Reached: 2, Handled: 2}) {
						t.Errorf("%+v", r)
					}
				}
			})
		}
		calls.Wait()
	})
}

// The handler of a message makes its sender send another, and waits for that call.
func TestCallBehindItsOwnHandler(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		at     int
		nested bool
		want   time.Duration
	}{
		{"with the handler's context", 0, true, 0},
		{"with another context", 0, false, publishStallTimeout},
		{"by other means, from another node", 1, false, stallTimeout},
	} {
		inMesh(t, 0, func(t *testing.T, _ *mesh, a, _ *member) {
			a.send(t.Context(), 0, time.Minute, func(ctx context.Context, at *member) {
				if at.index != c.at {
					return
				}
				if !c.nested {
					ctx = context.Background()
				}
				began := time.Now()
				r := a.send(ctx, 0, time.Minute, nil)
				if took := time.Since(began); took < c.want || took > c.want*11/10+4*meshLatency || r.Failed == 0 {
					t.Errorf("%s: %+v after %v, want a failure after %v", c.name, r, took, c.want)
				}
			})
		})
	}
}

// A stuck handler takes at most half of the memory, and costs other streams nothing.
func TestFullQueueDropsAndCounts(t *testing.T) {
	t.Parallel()
	const capacity = 10
	for _, extra := range []int{0, 1, 20} {
		inMesh(t, extra, func(t *testing.T, _ *mesh, a, b *member) {
			b.service.mu.Lock()
			b.service.room = 2 * capacity * (messageOverhead + 2)
			b.service.mu.Unlock()
			stuck := make(chan struct{})
			defer close(stuck)
			wait := func(_ context.Context, at *member) {
				if at == b {
					<-stuck
				}
			}
			for range 1 + capacity + extra {
				a.send(t.Context(), 0, time.Second, wait)
			}
			for range capacity / 2 {
				a.send(t.Context(), 1, time.Second, wait)
			}
		})
	}
}

// The datastore keeps one note per stream indefinitely, and nothing else.
func TestLossAfterQuietTimeIsCounted(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		inMesh(t, 1, func(t *testing.T, w *mesh, a, b *member) {
			pause := func() {
				time.Sleep(24 * time.Hour) // bubble: the test's
				for _, m := range w.members {
					if restarts {
						m.service.Stop()
						m.start()
					}
				}
				time.Sleep(time.Hour) // bubble: the test's
			}
			pause()
			b.setCutOff(true)
			a.send(t.Context(), 0, time.Second, nil)
			pause()
			b.setCutOff(false)
			if n := entries(t, b.cfg.Datastore); n != 1+2+4 { // since, and the streams in both directions
				t.Errorf("the datastore has %d entries", n)
			}
		})
	}
}

func entries(t *testing.T, store datastore.Datastore) (n int) {
	for _, err := range datastore.QueryIter(t.Context(), store, query.Query{KeysOnly: true}) {
		if err != nil {
			t.Fatal(err)
		}
		n++
	}
	return n
}

// Release 0.10.0 wrote notes that expire, and not for every message.
func TestOlderNoteIsCompletedFromRecords(t *testing.T) {
	t.Parallel()
	store := datastore.NewMapDatastore()
	old, err := openInbox(t.Context(), store, "inbox")
	if err != nil {
		t.Fatal(err)
	}
	var from stream
	expires, key := minuteOf(time.Now().Add(streamTTL)), from.key
	note := wire.Pack(&wire.ServersHeader{First: 1, Held: between(0, 3).pack()})
	old.put(t.Context(), storeKey(expires, key(0)), note, storeKey(expires, key(3)), storeKey(expires, key(4)))
	old.put(t.Context(), storeKey(expires-1, key(0)), wire.Pack(&wire.ServersHeader{First: 1, Held: only(0).pack()}))
	s, err := Open(t.Context(), serving{}, Config{Datastore: store, Prefix: "inbox"})
	if err != nil {
		t.Fatal(err)
	}
	if got := s.line(from).closed; fmt.Sprint(got) != fmt.Sprint(between(0, 5)) {
		t.Errorf("%v are closed", got)
	}
}

func TestStreamsAndNotesAreBounded(t *testing.T) {
	t.Parallel()
	for extra := range 2 {
		streams, in := map[int]bool{}, &inbox{notes: map[messageKey][]byte{}}
		for i := range maxStreams/2 + extra {
			streams[i] = i == 0
		}
		for i := range maxNotes + extra {
			in.notes[messageKey(i)] = nil
		}
		forgetIdle(streams, func(idle bool) bool { return idle })
		forgotten, _ := in.forget(time.Now())
		if len(streams) != maxStreams/2 || streams[0] != (extra == 0) || len(in.notes) != maxNotes || len(forgotten[never]) != extra {
			t.Errorf("%d over the limits: %d streams and %d notes remain", extra, len(streams), len(in.notes))
		}
	}
}

// A peer may use the ID of a queued message again, for another object.
func TestSameIDForTwoObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		s, _ := Open(t.Context(), stuckNode{stuck: stuck}, Config{})
		defer s.Stop()
		defer close(stuck)
		for i, id := range []uint64{1, 2, 2} {
			guid := idspace.ID{byte(i / 2)}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			a, err := s.receive(ctx, stream{}, overlay.Inbound{}, &wire.ServersMessage{Id: id, Guid: guid[:]}, nil)
			cancel()
			if err != nil || a.Waiting != (i > 0) {
				t.Errorf("message %d: %v, %v", i, a, err)
			}
		}
	})
}

type stuckNode struct {
	serving
	stuck chan struct{}
}

func (n stuckNode) DeliverNested(context.Context, overlay.Inbound) error {
	<-n.stuck
	return nil
}
