package fanout

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// flakyOverlay is a Node whose object has more servers than the roots list. One server is
// unreachable for a while.
type flakyOverlay struct {
	Node
	server idspace.ID
	until  time.Time

	mu  sync.Mutex
	got int // number of times the server received the message
}

func (*flakyOverlay) SaltedKeys(g idspace.ID) []idspace.ID { return []idspace.ID{g} }
func (*flakyOverlay) Doubt() absence.Doubt                 { return absence.None }
func (*flakyOverlay) ReadQuorum() int                      { return 1 }

func (*flakyOverlay) Query(context.Context, idspace.ID, string, []byte) (overlay.Delivery, error) {
	return overlay.Delivery{Reply: wire.Pack(&wire.ServersReply{More: true})}, nil
}

func (h *flakyOverlay) SendTo(_ context.Context, to idspace.ID, _ string, _ []byte) (overlay.Delivery, error) {
	if to != h.server || time.Now().Before(h.until) {
		return overlay.Delivery{}, overlay.ErrNoRoute
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.got++
	ref := wire.ServerRefTo(h.server)
	return overlay.Delivery{Reply: wire.Pack(&wire.ServersAnswer{Handled: ref[:]})}, nil
}

// QueryAll reports the server's subtree as missing for the original message. Queries to that
// subtree then find no node until the server recovers and reports that it lacks the message.
func (h *flakyOverlay) QueryAll(_ context.Context, to overlay.Prefix, _ string, payload []byte) (*env.Outcome, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	m, err := wire.Unpack(payload, new(wire.ServersMessage))
	out := &env.Outcome{Spread: env.Spread{Reached: 1}}
	switch {
	case len(m.GetRecent()) == 0:
		out.Unanswered = []*wire.Unanswered{{Prefix: h.server[:], Digits: 2}}
	case to.Digits > 0 && time.Now().Before(h.until):
		out.Spread.Reached = 0
	case to.Digits > 0 && h.got == 0:
		out.Answers = [][]byte{wire.Pack(&wire.ServersAnswer{Lacking: h.server[:]})}
	}
	return out, err
}

// A server that only a multicast can reach gets the message exactly once after it recovers.
func TestRepairReachesRecoveredServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &flakyOverlay{server: idspace.ID{0xab}, until: time.Now().Add(8 * time.Second)}
		k, err := Open(t.Context(), h, Config{RepairTime: time.Minute, RepairBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		k.group.Go(func() { k.repair(k.group.Context()) })
		defer k.Stop()
		if _, err := k.Send(t.Context(), pointers.Key{App: "app"}, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(9 * time.Second) // bubble: the test's virtual time
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.got != 1 {
			t.Errorf("server received the message %d times, want 1", h.got)
		}
	})
}

// slowOverlay is a flakyOverlay in which a query takes several seconds, and must then be repeated.
type slowOverlay struct {
	flakyOverlay
	delay            time.Duration
	running, maxRuns atomic.Int32 // concurrent queries
	answered         atomic.Int32
}

// Query lists the server as a client, which is sent the message directly.
func (h *slowOverlay) Query(context.Context, idspace.ID, string, []byte) (overlay.Delivery, error) {
	return overlay.Delivery{Reply: wire.Pack(&wire.ServersReply{More: true, Clients: h.server[:]})}, nil
}

func (h *slowOverlay) QueryAll(ctx context.Context, _ overlay.Prefix, _ string, payload []byte) (*env.Outcome, error) {
	m, err := wire.Unpack(payload, new(wire.ServersMessage))
	if len(m.GetRecent()) == 0 {
		return &env.Outcome{Spread: env.Spread{Reached: 1}}, err
	}
	h.maxRuns.Store(max(h.maxRuns.Load(), h.running.Add(1)))
	defer h.running.Add(-1)
	if !job.Sleep(ctx, h.delay) { // bubble: the calling test's
		return nil, ctx.Err()
	}
	h.answered.Add(1)
	return &env.Outcome{Spread: env.Spread{Reached: 1, Failed: 1}}, nil
}

// A repair query waits for a slow overlay. It is neither duplicated nor does it delay the retries
// to a known server.
func TestRepairWithSlowQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &slowOverlay{delay: maxRoundTimeout - time.Millisecond}
		h.server, h.until = idspace.ID{0xab}, time.Now().Add(5*time.Second)
		s, err := Open(t.Context(), h, Config{RepairTime: time.Minute, RepairBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		s.group.Go(func() { s.repair(s.group.Context()) })
		defer s.Stop()
		if report, err := s.Send(t.Context(), pointers.Key{App: "app"}, nil); err != nil || report.Failed != 1 {
			t.Fatalf("got %+v, %v; want one failure", report, err)
		}
		time.Sleep(time.Until(h.until) + repairInterval) // bubble: the test's virtual time
		h.mu.Lock()
		if h.got != 1 {
			t.Errorf("server received the message %d times, want 1", h.got)
		}
		h.mu.Unlock()
		time.Sleep(time.Minute) // bubble: the test's virtual time
		if h.answered.Load() < 2 || h.maxRuns.Load() != 1 {
			t.Errorf("%d queries were answered, and %d ran concurrently", h.answered.Load(), h.maxRuns.Load())
		}
	})
}

// laggingOverlay is a flakyOverlay whose server misses every multicast. A slow branch makes each
// query take most of its timeout.
type laggingOverlay struct{ flakyOverlay }

func (h *laggingOverlay) QueryAll(ctx context.Context, _ overlay.Prefix, _ string, payload []byte) (*env.Outcome, error) {
	out := &env.Outcome{Spread: env.Spread{Reached: 1}}
	m, err := wire.Unpack(payload, new(wire.ServersMessage))
	if len(m.GetRecent()) > 0 {
		deadline, _ := ctx.Deadline()
		job.Sleep(ctx, time.Until(deadline)*9/10) // bubble: the calling test's
		out.Answers = [][]byte{wire.Pack(&wire.ServersAnswer{Lacking: h.server[:]})}
	}
	return out, err
}

// Slow queries leave time to repair each message, also with many objects or a short RepairTime.
func TestRepairFinishesBeforeMessagesExpire(t *testing.T) {
	for objects, repairTime := range map[int]time.Duration{1: 6 * time.Second, maxQueriedObjects + 1: 10 * time.Second, 200: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			h := &laggingOverlay{flakyOverlay{server: idspace.ID{0xab}}}
			s, err := Open(t.Context(), h, Config{RepairTime: repairTime, RepairBytes: 1 << 20})
			if err != nil {
				t.Fatal(err)
			}
			s.group.Go(func() { s.repair(s.group.Context()) })
			for i := range objects {
				if _, err := s.Send(t.Context(), pointers.Key{GUID: idspace.ID{byte(i)}, App: "app"}, nil); err != nil {
					t.Error(err)
				}
			}
			time.Sleep(2 * repairTime) // bubble: the test's virtual time
			s.Stop()
			if h.got != objects {
				t.Errorf("server received %d of %d messages within %v", h.got, objects, repairTime)
			}
		})
	}
}

// stalledOverlay is a flakyOverlay with subtrees that never answer. Its server is elsewhere, and
// reports that it lacks the message after it has recovered.
type stalledOverlay struct {
	flakyOverlay
	stalled byte
}

func (h *stalledOverlay) QueryAll(ctx context.Context, to overlay.Prefix, _ string, payload []byte) (*env.Outcome, error) {
	if to.Digits > 0 {
		<-ctx.Done()
	}
	out := &env.Outcome{Spread: env.Spread{Reached: 1}}
	m, err := wire.Unpack(payload, new(wire.ServersMessage))
	if len(m.GetRecent()) == 0 || ctx.Err() != nil {
		return out, cmp.Or(err, ctx.Err())
	}
	for i := range h.stalled {
		prefix := idspace.ID{i}
		out.Unanswered = append(out.Unanswered, &wire.Unanswered{Prefix: prefix[:], Digits: 2})
	}
	if !time.Now().Before(h.until) {
		out.Answers = [][]byte{wire.Pack(&wire.ServersAnswer{Lacking: h.server[:]})}
	}
	return out, nil
}

// Subtrees that do not answer keep no query from reaching the other nodes.
func TestRepairWithStalledSubtrees(t *testing.T) {
	for _, stalled := range []byte{0, 1, maxRepairMulticasts - 1, maxRepairMulticasts, wire.MaxUnanswered} {
		synctest.Test(t, func(t *testing.T) {
			h := &stalledOverlay{flakyOverlay{server: idspace.ID{0xab}, until: time.Now().Add(8 * time.Second)}, stalled}
			s, err := Open(t.Context(), h, Config{RepairTime: time.Minute, RepairBytes: 1 << 20})
			if err != nil {
				t.Fatal(err)
			}
			s.group.Go(func() { s.repair(s.group.Context()) })
			if _, err := s.Send(t.Context(), pointers.Key{App: "app"}, nil); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Minute) // bubble: the test's virtual time
			s.Stop()
			if h.got != 1 {
				t.Errorf("with %d stalled subtrees, the server received the message %d times", stalled, h.got)
			}
		})
	}
}

// silentRootOverlay is a flakyOverlay with a second root, which never replies.
type silentRootOverlay struct{ flakyOverlay }

func (*silentRootOverlay) SaltedKeys(idspace.ID) []idspace.ID { return []idspace.ID{{}, {1}} }

func (h *silentRootOverlay) Query(ctx context.Context, key idspace.ID, app string, request []byte) (overlay.Delivery, error) {
	if key.IsZero() {
		return h.flakyOverlay.Query(ctx, key, app, request)
	}
	<-ctx.Done()
	return overlay.Delivery{}, ctx.Err()
}

func (h *silentRootOverlay) QueryAll(context.Context, overlay.Prefix, string, []byte) (*env.Outcome, error) {
	ref := wire.ServerRefTo(h.server)
	return &env.Outcome{Spread: env.Spread{Reached: 1}, Answers: [][]byte{wire.Pack(&wire.ServersAnswer{Handled: ref[:]})}}, nil
}

func TestSendWaitsOnlyForAQuorumOfRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(t.Context(), &silentRootOverlay{flakyOverlay{server: idspace.ID{0xab}}}, Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Stop()
		began := time.Now()
		if _, err := s.Send(t.Context(), pointers.Key{App: "app"}, nil); err != nil || time.Since(began) >= lateRootTimeout {
			t.Errorf("Send returned %v after %v", err, time.Since(began))
		}
	})
}
