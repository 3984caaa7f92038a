package fanout

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// cutOffOverlay is a Node whose multicasts reach none of the servers, but list them as unanswered.
// Unicasts reach them.
type cutOffOverlay struct {
	flakyOverlay
	counted uint32 // further servers under each first digit, which multicasts reach and only count
	busy    bool   // queries for a first digit are refused

	servers sync.Mutex
	got     map[idspace.ID]int // deliveries by server
	toAll   int                // multicasts to the whole overlay
	copies  int                // multicasts that carry the message
}

func (h *cutOffOverlay) QueryAll(_ context.Context, to overlay.Prefix, _ string, payload []byte) (*env.Outcome, error) {
	h.servers.Lock()
	defer h.servers.Unlock()
	if m, _ := wire.Unpack(payload, new(wire.ServersMessage)); len(m.Recent) == 0 {
		h.copies++
	}
	if h.busy && to.Digits == 1 {
		return nil, overlay.ErrBusy
	}
	out := new(env.Outcome)
	if to.Digits == idspace.Hex.Digits() {
		return out, nil
	}
	answer := &wire.ServersAnswer{MoreHandled: h.counted}
	if to.Digits == 0 {
		answer.MoreHandled *= 16
		h.toAll++
	}
	out.Spread.Reached, out.Answers = int(answer.MoreHandled), [][]byte{wire.Pack(answer)}
	for id := range h.got {
		if idspace.Hex.CommonPrefix(id, to.ID) >= to.Digits {
			out.Spread.Failed++
			out.Unanswered = append(out.Unanswered, &wire.Unanswered{Prefix: id[:], Digits: uint32(idspace.Hex.Digits())})
		}
	}
	out.Unanswered = out.Unanswered[:min(len(out.Unanswered), wire.MaxUnanswered)]
	return out, nil
}

func (h *cutOffOverlay) SendTo(_ context.Context, to idspace.ID, _ string, payload []byte) (overlay.Delivery, error) {
	h.servers.Lock()
	defer h.servers.Unlock()
	m, err := wire.Unpack(payload, new(wire.ServersMessage))
	if len(m.GetRecent()) == 0 {
		h.got[to]++
	}
	if h.got[to] == 0 {
		return overlay.Delivery{Reply: wire.Pack(&wire.ServersAnswer{Lacking: to[:]})}, err
	}
	ref := wire.ServerRefTo(to)
	return overlay.Delivery{Reply: wire.Pack(&wire.ServersAnswer{Handled: ref[:]})}, err
}

// Send reaches and counts each server once, also if one answer cannot list all that are cut off.
func TestSendReachesCutOffServers(t *testing.T) {
	for _, count := range []int{0, 1, wire.MaxUnanswered, wire.MaxUnanswered + 1, 500} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := &cutOffOverlay{counted: 1000, got: make(map[idspace.ID]int)}
				want := make(map[idspace.ID]int)
				for i := range count {
					id := idspace.Hash(fmt.Append(nil, i))
					h.got[id], want[id] = 0, 1
				}
				s, err := Open(t.Context(), h, Config{})
				if err != nil {
					t.Fatal(err)
				}
				defer s.Stop()
				began := time.Now()
				report, err := s.Send(t.Context(), pointers.Key{App: "app"}, nil)
				if all := 16_000 + count; err != nil || report != (Report{Reached: all, Handled: all}) {
					t.Errorf("got %+v, %v; want %d servers", report, err, all)
				}
				if !maps.Equal(h.got, want) {
					t.Errorf("deliveries: %v", h.got)
				}
				if took := time.Since(began); h.toAll != 1 || took > maxRoundTimeout {
					t.Errorf("%d multicasts to all nodes in %v, want 1", h.toAll, took)
				}
			})
		})
	}
}

// If the children of a split subtree cannot be queried, their servers stay counted, and are not
// sent the message again.
func TestSendWithRefusedQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &cutOffOverlay{counted: 1000, busy: true, got: make(map[idspace.ID]int)}
		for i := range byte(wire.MaxUnanswered + 1) {
			h.got[idspace.ID{i, 1}] = 0
		}
		s, err := Open(t.Context(), h, Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Stop()
		want := Report{Reached: 16_000, Handled: 16_000, Failed: 16}
		if report, err := s.Send(t.Context(), pointers.Key{App: "app"}, nil); err != nil || report != want {
			t.Errorf("got %+v, %v; want %+v", report, err, want)
		}
		if h.copies != 1 {
			t.Errorf("the message was multicast %d times, want 1", h.copies)
		}
	})
}
