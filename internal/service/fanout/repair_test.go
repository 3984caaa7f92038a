package fanout

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// flakyOverlay is a Node whose object has more servers than the roots list. One server is
// unreachable for a while.
type flakyOverlay struct {
	server idspace.ID
	until  time.Time

	mu  sync.Mutex
	got int // number of times the server received the message
}

func (*flakyOverlay) Quorum() (roots, quorum int) { return 1, 1 }

func (*flakyOverlay) QueryServers(context.Context, int, *wire.ServersRequest) (*wire.ServersReply, error) {
	return &wire.ServersReply{More: true}, nil
}

func (h *flakyOverlay) SendToServer(_ context.Context, to idspace.ID, _ *wire.ServersMessage) (*wire.ServersAnswer, error) {
	if to != h.server || time.Now().Before(h.until) {
		return nil, errors.New("unreachable")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.got++
	ref := wire.ServerRefTo(h.server)
	return &wire.ServersAnswer{Handled: ref[:]}, nil
}

// SendToSubtree reports the server's subtree as missing for the original message. Queries to that
// subtree then find no node until the server recovers and reports that it lacks the message.
func (h *flakyOverlay) SendToSubtree(_ context.Context, subtree *wire.Unanswered, m *wire.ServersMessage) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case len(m.Recent) == 0:
		return new(wire.ServersAnswer), []*wire.Unanswered{{Prefix: h.server[:], Digits: 2}}, nil
	case subtree.Digits == 0:
		return new(wire.ServersAnswer), nil, nil
	case time.Now().Before(h.until):
		return nil, nil, ErrNoNodes
	case h.got > 0:
		return new(wire.ServersAnswer), nil, nil
	}
	return &wire.ServersAnswer{Lacking: h.server[:]}, nil, nil
}

func (*flakyOverlay) Permanent(error) bool   { return false }
func (*flakyOverlay) Undelivered(error) bool { return true }
func (*flakyOverlay) Busy(error) bool        { return false }

// A server that only a multicast can reach gets the message exactly once after it recovers.
func TestRepairReachesRecoveredServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &flakyOverlay{server: idspace.ID{0xab}, until: time.Now().Add(8 * time.Second)}
		k, err := Open(t.Context(), h, Config{RepairTime: time.Minute, RepairBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		k.Start()
		defer k.Stop()
		if _, err := k.Send(t.Context(), &wire.ServersMessage{Guid: make([]byte, idspace.Size)}); err != nil {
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
