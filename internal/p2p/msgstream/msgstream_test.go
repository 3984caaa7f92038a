package msgstream

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

type pipeEnd struct{ net.Conn }

func (p pipeEnd) Reset() error { return p.Close() }

func pipe() (client, server pipeEnd) {
	a, b := net.Pipe()
	return pipeEnd{a}, pipeEnd{b}
}

// sleeper echoes each message after half of its timeout. It refuses the application "absent", and
// fails for "error".
type sleeper struct{ started, canceled atomic.Int32 }

func (*sleeper) Accept(batch []Message, accepted []bool) {
	for i, m := range batch {
		accepted[i] = m.App != "absent"
	}
}

func (s *sleeper) Start(m Message, reply func(*Reply)) context.CancelFunc {
	s.started.Add(1)
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		switch {
		case !job.Sleep(ctx, m.Timeout/2): // bubble: virtual time of the calling test
			s.canceled.Add(1)
			reply(nil)
		case m.App == "error":
			reply(&Reply{Error: "failed"})
		default:
			reply(&Reply{Payload: m.Payload})
		}
	}()
	return cancel
}

// A fixture is a client that is connected to a sleeper.
type fixture struct {
	*Client
	sleeper
	drain  context.CancelFunc
	served chan error
	ids    atomic.Uint64
}

func connect(t *testing.T) *fixture {
	draining, drain := context.WithCancel(context.Background())
	f := &fixture{Client: NewClient(0), drain: drain, served: make(chan error, 1)}
	client, server := pipe()
	go func() { f.served <- Serve(draining, server, &f.sleeper) }()
	go f.Run(t.Context(), client)
	synctest.Wait()
	return f
}

// echo sends a message whose handler takes the given time, and checks the reply.
func (f *fixture) echo(ctx context.Context, app string, takes time.Duration) error {
	id := f.ids.Add(1)
	payload := fmt.Append(nil, id)
	r, err := f.Send(ctx, &Message{ID: id, App: app, Timeout: 2 * takes, Payload: payload})
	if err == nil && !bytes.Equal(r.Payload, payload) {
		err = fmt.Errorf("message %d: reply %q, error %q", id, r.Payload, r.Error)
	}
	return err
}

func expect(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

func TestRepliesInAnyOrderUpToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := connect(t)
		var wg sync.WaitGroup
		for i := range MaxInFlight { // The handlers outlast silenceTimeout and idleTimeout.
			wg.Go(func() {
				expect(t, "echo", f.echo(t.Context(), "app", time.Minute-time.Duration(i)*time.Millisecond), nil)
			})
		}
		synctest.Wait()
		expect(t, "beyond the limit", f.echo(t.Context(), "app", 0), ErrNotDelivered)
		wg.Wait()
		if got := f.started.Load(); got != MaxInFlight {
			t.Errorf("%d deliveries, want %d", got, MaxInFlight)
		}
		time.Sleep(idleTimeout + pingInterval)
		expect(t, "after the idle timeout", f.echo(t.Context(), "app", 0), ErrNotDelivered)
		<-f.served
	})
}

// Pongs without an ID renew no lease.
func TestLongMessageWithoutRenewalExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Client: NewClient(0)}
		client, server := pipe()
		go func() {
			for r := bufio.NewReader(server); ; {
				if _, err := readFrame(r); err != nil {
					return
				}
				server.Write(frame{typ: typePong}.appendTo(nil))
			}
		}()
		go f.Run(t.Context(), client)
		synctest.Wait()
		began := time.Now()
		expect(t, "echo", f.echo(t.Context(), "app", time.Hour), ErrExpired)
		if took := time.Since(began); took != handlerLease+renewInterval {
			t.Errorf("expired after %v", took)
		}
	})
}

func TestCancelEndsOnlyItsHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := connect(t)
		canceled, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		expiring, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		var wg sync.WaitGroup
		wg.Go(func() { expect(t, "canceled", f.echo(canceled, "app", 2*time.Second), context.Canceled) })
		wg.Go(func() { expect(t, "expiring", f.echo(expiring, "app", 2*time.Second), context.DeadlineExceeded) })
		expect(t, "undisturbed", f.echo(t.Context(), "app", 3*time.Second), nil)
		wg.Wait()
		if got := f.canceled.Load(); got != 1 {
			t.Errorf("%d handlers canceled, want 1", got)
		}
	})
}

func TestCancelArrivesWithItsMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h sleeper
		client, server := pipe()
		defer client.Close()
		go Serve(t.Context(), server, &h)
		frames := (&Message{ID: 1, App: "app", Timeout: time.Minute}).appendTo(nil)
		frames = frame{typ: typeCancel, id: 2}.appendTo(frames) // unknown
		client.Write(frame{typ: typeCancel, id: 1}.appendTo(frames))
		synctest.Wait()
		if got := h.started.Load(); got != 0 {
			t.Errorf("%d handlers started", got)
		}
	})
}

func TestRefusalsAndErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := connect(t)
		expect(t, "unpublished object", f.echo(t.Context(), "absent", 0), ErrNotDelivered)
		expect(t, "right after a refusal", f.echo(t.Context(), "app", 0), ErrNotDelivered)
		time.Sleep(refusalBackoff)
		if r, err := f.Send(t.Context(), &Message{App: "error"}); err != nil || r.Error != "failed" {
			t.Errorf("failing handler: %+v, %v", r, err)
		}
		// Abandoned messages no longer count at the client, but still do at the server.
		for range MaxInFlight {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			expect(t, "abandoned", f.echo(ctx, "app", time.Second), context.DeadlineExceeded)
			cancel()
		}
		expect(t, "saturated server", f.echo(t.Context(), "app", 0), ErrNotDelivered)
		time.Sleep(2 * time.Second)
		expect(t, "after late replies", f.echo(t.Context(), "app", 0), nil)
	})
}

func TestDrainFinishesMessagesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, start := connect(t), time.Now()
		go func() { expect(t, "in flight", f.echo(t.Context(), "app", 30*time.Second), nil) }()
		synctest.Wait()
		f.drain()
		expect(t, "after the drain", f.echo(t.Context(), "app", 0), ErrNotDelivered)
		<-f.served
		if took := time.Since(start); took != 30*time.Second {
			t.Errorf("the stream ended after %v, want 30s", took)
		}
		synctest.Wait()
	})
}

func TestDrainEndsWithoutTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		draining, drain := context.WithCancel(t.Context())
		drain()
		client, server := pipe()
		go io.Copy(io.Discard, client)
		start := time.Now()
		Serve(draining, server, new(sleeper))
		if took := time.Since(start); took != drainGrace {
			t.Errorf("the stream ended after %v, want %v", took, drainGrace)
		}
	})
}

func TestSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Client: NewClient(0)}
		client, server := pipe()
		go io.Copy(io.Discard, server)
		go f.Run(t.Context(), client)
		synctest.Wait()
		expect(t, "before the first frame", f.echo(t.Context(), "app", 0), ErrNotDelivered)

		server.Write(frame{typ: typePong}.appendTo(nil))
		synctest.Wait()
		lost := make(chan error)
		go func() { lost <- f.echo(t.Context(), "app", 0) }()
		time.Sleep(2*pingInterval + time.Millisecond)
		expect(t, "during the silence", f.echo(t.Context(), "app", 0), ErrNotDelivered)
		expect(t, "in flight", <-lost, ErrBroken)
	})
}

func TestClientThatDoesNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := pipe()
		go Serve(t.Context(), server, new(sleeper))
		pings, written := bytes.Repeat(frame{typ: typePing}.appendTo(nil), 1000), 0
		for err := error(nil); err == nil && written < 10*maxQueued; written += len(pings) {
			_, err = client.Write(pings)
		}
		if written > 3*maxQueued {
			t.Errorf("the server read %d bytes without writing any", written)
		}
	})
}

func TestMessageDoesNotWaitForIncompleteFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := pipe()
		defer client.Close()
		h := new(sleeper)
		go Serve(t.Context(), server, h)
		frames := (&Message{ID: 2, Payload: []byte("cut")}).appendTo((&Message{ID: 1}).appendTo(nil))
		client.Write(frames[:len(frames)-1])
		synctest.Wait()
		if got := h.started.Load(); got != 1 {
			t.Errorf("%d deliveries, want 1", got)
		}
	})
}

func TestUnreadRepliesCountAsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := pipe()
		h := new(sleeper)
		go Serve(t.Context(), server, h)
		large := (&Message{Payload: make([]byte, wire.MaxPayload)}).appendTo(nil)
		for range 3 * MaxInFlight {
			client.Write(large)
			synctest.Wait()
		}
		if got, most := int(h.started.Load()), MaxInFlight+2*maxQueued/wire.MaxPayload; got > most {
			t.Errorf("%d deliveries, want at most %d", got, most)
		}
		client.Close()
	})
}

func TestBlockedRefusalDoesNotDelayMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := new(sleeper)
		sv := &server{handler: h, draining: t.Context(), out: newWriter(), leases: leases{byID: map[uint64]lease{}}}
		defer sv.out.close()
		sv.out.put(frame{body: make([]byte, maxQueued)})
		go sv.dispatch([]Message{{App: "absent"}, {App: "app"}})
		synctest.Wait()
		if got := h.started.Load(); got != 1 {
			t.Errorf("%d deliveries, want 1", got)
		}
	})
}

func TestMalformedFrames(t *testing.T) {
	for name, input := range map[string][]byte{
		"oversized frame":   appendHeader(nil, typeMessage, 1, maxBody+1),
		"short message":     frame{typ: typeMessage, body: make([]byte, messageHeaderSize-1)}.appendTo(nil),
		"missing app":       frame{typ: typeMessage, body: append(make([]byte, messageHeaderSize-2), 1, 0)}.appendTo(nil),
		"short span":        (&Message{Span: []byte{1}}).appendTo(nil),
		"oversized payload": (&Message{Payload: make([]byte, wire.MaxPayload+1)}).appendTo(nil),
	} {
		client, server := pipe()
		go client.Write(input)
		expect(t, name, Serve(t.Context(), server, new(sleeper)), ErrMalformed)
	}
}

func TestLargestMessageRoundTrips(t *testing.T) {
	want := Message{
		ID: 7, Timeout: maxTimeout, GUID: idspace.Hash(nil), App: string(bytes.Repeat([]byte("a"), wire.MaxApp)),
		Span: bytes.Repeat([]byte("s"), wire.SpanSize), Payload: bytes.Repeat([]byte("p"), wire.MaxPayload),
	}
	f, err := readFrame(bufio.NewReader(bytes.NewReader(want.appendTo(nil))))
	expect(t, "reading", err, nil)
	if got, err := f.message(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the message has changed; error %v", err)
	}
}

func FuzzFrame(f *testing.F) {
	f.Add((&Message{ID: 7, App: "app", Span: make([]byte, wire.SpanSize), Payload: []byte("p")}).appendTo(nil))
	f.Add(appendHeader(nil, typeReply, 1, maxBody+1))
	f.Fuzz(func(t *testing.T, input []byte) {
		got, err := readFrame(bufio.NewReader(bytes.NewReader(input)))
		if cap(got.body) > maxBody || (err == nil && !bytes.HasPrefix(input, got.appendTo(nil))) {
			t.Fatalf("read a wrong frame of %d bytes: %v", cap(got.body), err)
		}
		m, err := got.message()
		const timeoutSize = 4 // The timeout is capped, so it may change.
		same := err == nil && bytes.Equal(m.appendTo(nil)[headerSize+timeoutSize:], got.body[timeoutSize:])
		if err == nil && (!same || m.Timeout > maxTimeout || len(m.App) > wire.MaxApp) {
			t.Errorf("decoded %+v", m)
		}
	})
}

func TestAbandonedMessageDoesNotKeepStreamOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := connect(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		expect(t, "abandoned", f.echo(ctx, "app", time.Minute), context.DeadlineExceeded)
		time.Sleep(idleTimeout + 2*pingInterval)
		expect(t, "after the idle timeout", f.echo(t.Context(), "app", 0), ErrNotDelivered)
		time.Sleep(time.Minute) // Let the handler return.
	})
}
