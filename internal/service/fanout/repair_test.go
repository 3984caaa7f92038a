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

// hidden is an overlay with more servers than its roots list. One of them seems dead for a while.
type hidden struct {
	server idspace.ID
	until  time.Time

	mu  sync.Mutex
	got int // how often the server got the message
}

func (*hidden) Quorum() (roots, enough int) { return 1, 1 }

func (*hidden) AskForServers(context.Context, int, *wire.ServersRequest) (*wire.ServersReply, error) {
	return &wire.ServersReply{More: true}, nil
}

func (h *hidden) TellServer(_ context.Context, to idspace.ID, _ *wire.ServersMessage) (*wire.ServersAnswer, error) {
	if to != h.server || time.Now().Before(h.until) {
		return nil, errors.New("out of reach")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.got++
	ref := wire.ServerRefTo(h.server)
	return &wire.ServersAnswer{Handled: ref[:]}, nil
}

// TellPart names the server's part as missing once. After that its nodes do not find it, until it
// says itself that it lacks the message.
func (h *hidden) TellPart(_ context.Context, part *wire.Unanswered, m *wire.ServersMessage) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case len(m.Recent) == 0:
		return new(wire.ServersAnswer), []*wire.Unanswered{{Prefix: h.server[:], Digits: 2}}, nil
	case part.Digits == 0:
		return new(wire.ServersAnswer), nil, nil
	case time.Now().Before(h.until):
		return nil, nil, ErrNobody
	case h.got > 0:
		return new(wire.ServersAnswer), nil, nil
	}
	return &wire.ServersAnswer{Lacking: h.server[:]}, nil, nil
}

func (*hidden) Hopeless(error) bool { return false }
func (*hidden) Busy(error) bool     { return false }

// TestAServerThatSeemedDeadGetsTheMessage tells servers of which only a part of the overlay knows.
func TestAServerThatSeemedDeadGetsTheMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &hidden{server: idspace.ID{0xab}, until: time.Now().Add(8 * time.Second)}
		k := NewService(h)
		k.Start()
		defer k.Stop()
		if _, err := k.Send(t.Context(), &wire.ServersMessage{Guid: make([]byte, idspace.Size)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(9 * time.Second) // bubble: that of the test
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.got != 1 {
			t.Errorf("the server has got the message %d times", h.got)
		}
	})
}
