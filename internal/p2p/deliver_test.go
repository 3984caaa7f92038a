package p2p_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// replies returns the handler replies that the fake machine has received.
func replies(d *fakeMachine) (all []*env.HandlerReply) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, l := range d.locals {
		if r, ok := l.(*env.HandlerReply); ok {
			all = append(all, r)
		}
	}
	return all
}

func TestDeliverAuthenticatesAndReplies(t *testing.T) {
	key := p2ptest.Key(5, 0)
	sign := func(u *env.Upcall) *wire.SignedRecord {
		payload, _ := proto.Marshal(&wire.MessageRecord{Network: overlay, Call: uint64(u.Call), Key: u.Key[:], App: u.App})
		return p2p.Seal(wire.OriginKind, payload, key)
	}
	id, _ := idOfKey(key)
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		var seen []p2p.Inbound
		n.Apps.Handle("echo", p2p.Handler{Deliver: func(_ context.Context, m p2p.Inbound) ([]byte, error) {
			seen = append(seen, m)
			return append([]byte("re: "), m.Payload...), nil
		}})
		calls := []*env.Upcall{
			{Ticket: 1, App: "echo", From: id, Call: 7, Payload: []byte("claimed")},
			{Ticket: 2, App: "echo", From: id, Call: 8, Payload: []byte("signed")},
			{Ticket: 3, App: "echo", From: idspace.Hash([]byte("x")), Call: 9, Payload: []byte("another's signature")},
			{Ticket: 4, App: "echo", From: id, Call: 10, Payload: []byte("forged")},
		}
		for _, u := range calls[1:] {
			u.Origin = sign(u)
		}
		calls[3].Origin.Signature[0] ^= 1
		for _, u := range calls {
			n.Act(func(w env.World) { w.Deliver(u) })
			synctest.Wait()
		}
		r := replies(n.fakeMachine)
		if len(r) != 4 || string(r[0].Payload) != "re: claimed" || string(r[1].Payload) != "re: signed" {
			t.Fatalf("replies: %v", r)
		}
		if r[2].Error == "" || r[3].Error == "" || len(seen) != 2 {
			t.Error("a message with an invalid signature was delivered")
		}
		if seen[0].Authenticated || !seen[1].Authenticated || seen[1].From != id {
			t.Errorf("seen: %+v", seen)
		}
	})
}

func TestHandlerFailuresAreContained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{Handlers: 2})
		n := s[0]
		hold := make(chan struct{})
		n.Apps.Handle("panics", p2p.Handler{Deliver: func(context.Context, p2p.Inbound) ([]byte, error) { panic("oh") }})
		n.Apps.Handle("fails", p2p.Handler{Deliver: func(context.Context, p2p.Inbound) ([]byte, error) {
			return nil, errors.New(strings.Repeat("long ", 1000))
		}})
		n.Apps.Handle("large", p2p.Handler{Deliver: func(context.Context, p2p.Inbound) ([]byte, error) {
			return make([]byte, wire.MaxPayload+1), nil
		}})
		n.Apps.Handle("waits", p2p.Handler{Deliver: func(context.Context, p2p.Inbound) ([]byte, error) {
			<-hold
			return nil, nil
		}})
		for i, app := range []string{"panics", "fails", "large", "nobody", "waits", "waits", "waits"} {
			n.Act(func(w env.World) { w.Deliver(&env.Upcall{Ticket: uint64(i), App: app}) })
			synctest.Wait()
		}
		close(hold)
		synctest.Wait()
		byTicket := map[uint64]*env.HandlerReply{}
		for _, r := range replies(n.fakeMachine) {
			byTicket[r.Ticket] = r
		}
		if byTicket[0].Error != "handler panicked" || n.Status().Faults["handler panicked"] != 1 {
			t.Errorf("panic: %+v", byTicket[0])
		}
		if l := len(byTicket[1].Error); l != wire.MaxError {
			t.Errorf("error of %d bytes", l)
		}
		if byTicket[2].Error == "" || byTicket[2].Payload != nil {
			t.Error("an oversized reply was sent")
		}
		if byTicket[3].Refused != wire.Refusal_REFUSAL_NO_HANDLER {
			t.Errorf("no handler: %+v", byTicket[3])
		}
		if byTicket[6].Refused != wire.Refusal_REFUSAL_BUSY || byTicket[4].Refused != 0 || byTicket[5].Refused != 0 {
			t.Error("want two of three concurrent messages handled, and the third refused as busy")
		}
		if n.Status().Handlers != 0 {
			t.Error("handlers are still counted as running")
		}
	})
}

func TestHandlerContextCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		ended := make(chan error, 2)
		n.Apps.Handle("waits", p2p.Handler{Deliver: func(ctx context.Context, _ p2p.Inbound) ([]byte, error) {
			<-ctx.Done()
			ended <- ctx.Err()
			return nil, ctx.Err()
		}})
		n.Act(func(w env.World) {
			w.Deliver(&env.Upcall{Ticket: 1, App: "waits", Deadline: w.Now().Add(time.Second)})
			w.Deliver(&env.Upcall{Ticket: 2, App: "waits"})
		})
		time.Sleep(2 * time.Second)
		if err := <-ended; !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		n.Close()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

func TestForwardHandlerFiltersMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		n.Apps.Handle("gate", p2p.Handler{Forward: func(m p2p.Inbound) env.Transit {
			if len(m.Payload) < 3 {
				return env.Pass
			}
			return env.Stop
		}})
		n.Apps.Handle("panics", p2p.Handler{Forward: func(p2p.Inbound) env.Transit { panic("oh") }})
		for _, c := range []struct {
			app, payload string
			pass         bool
		}{{"gate", "no", true}, {"gate", "long", false}, {"panics", "", true}, {"none", "long", true}} {
			if got := n.Forward(&env.Upcall{App: c.app, Payload: []byte(c.payload)}); got != c.pass {
				t.Errorf("%s %q: %v", c.app, c.payload, got)
			}
		}
		n.Apps.Handle("gate", p2p.Handler{})
		if !n.Forward(&env.Upcall{App: "gate", Payload: []byte("long")}) {
			t.Error("a handler that was removed still stops messages")
		}
	})
}
