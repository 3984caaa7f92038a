package mux

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func sleep(d time.Duration) {
	time.Sleep(d) // bubble: virtual time of the calling test
}

var (
	testAddr   = &net.TCPAddr{}
	testTarget = Target{Local: testAddr, Remote: testAddr, Grace: 5 * time.Minute}
	errBroken  = errors.New("broken path")
)

// A testNet connects the two ends of a session. Each of its paths has a delay and a rate of its
// own, as TCP connections on a lossy link do. It implements Dialer.
type testNet struct {
	delay   func() time.Duration // one way, for a new path
	rate    int                  // bytes a second; 0 sets no limit
	budget  *Budget
	stalls  []Kind      // further paths of these kinds open, but carry nothing
	down    atomic.Bool // nothing arrives
	relayed atomic.Bool // there is no direct path
	held    atomic.Int64
	// dialTCP, if set, returns the result of a dial of a Dedicated path.
	dialTCP func() error

	ctx            context.Context
	client, server *Session
	channel        *Channel

	mu    sync.Mutex
	wires []*wire
}

func fixed(d time.Duration) func() time.Duration { return func() time.Duration { return d } }

func (n *testNet) lookup(onOpen func(*Conn)) func(idspace.ID) (Service, bool) {
	return func(idspace.ID) (Service, bool) {
		return Service{
			Local: testAddr, Remote: testAddr, MaxGrace: time.Hour, OnOpen: onOpen,
			Reserve: func() bool { return n.held.Add(1) > 0 },
			Release: func() { n.held.Add(-1) },
		}, true
	}
}

// start runs a session, whose server passes each connection to serve.
func (n *testNet) start(t *testing.T, serve func(*Conn)) *testNet {
	n.ctx = t.Context()
	near, far := n.connect(Shared)
	n.client = New(near, Config{Dialer: n, Budget: n.budget})
	n.server = New(far, Config{
		Budget: n.budget,
		Lookup: n.lookup(func(c *Conn) {
			c.Accept()
			go serve(c)
		}),
		AwaitLoss: func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		},
	})
	n.channel = n.client.Channel(testTarget)
	go n.client.Run(n.ctx)
	go n.server.Run(n.ctx)
	return n
}

func (n *testNet) open(t *testing.T) *Conn {
	t.Helper()
	c, err := n.channel.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// kinds returns those of the client's paths, the main one first.
func (n *testNet) kinds() (kinds []Kind) {
	n.client.locked(func() {
		for _, p := range n.client.paths {
			kinds = append(kinds, p.Kind)
		}
	})
	return kinds
}

func (n *testNet) Dial(ctx context.Context, kind Kind) (Transport, error) {
	if !job.Sleep(ctx, 4*n.delay()) || n.down.Load() || (n.relayed.Load() && kind != Relayed) { // bubble: the calling test's
		return Transport{}, errBroken
	}
	if kind == Dedicated && n.dialTCP != nil {
		if err := n.dialTCP(); err != nil {
			return Transport{}, err
		}
	}
	if n.server.jobs.Context().Err() != nil {
		return Transport{}, ErrLost
	}
	near, far := n.connect(kind)
	go n.server.Join(far)
	return near, nil
}

func (n *testNet) Resume(ctx context.Context) (Transport, error) {
	for again := true; again; again = job.Sleep(ctx, time.Second) { // bubble: the calling test's
		kind := Shared
		if n.relayed.Load() {
			kind = Relayed
		}
		if t, err := n.Dial(ctx, kind); err != errBroken {
			return t, err
		}
	}
	return Transport{}, ctx.Err()
}

// A wire is one end of a path.
type wire struct {
	net      *testNet
	peer     *wire
	ctx      context.Context
	cancel   context.CancelFunc
	delay    time.Duration
	deaf     atomic.Bool // nothing more arrives, not even the peer's close
	inbound  chan packet
	unread   []byte
	buffered []byte
}

type packet struct {
	due  time.Time
	data []byte // nil for a close
}

func (n *testNet) connect(kind Kind) (near, far Transport) {
	delay := n.delay()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.wires = slices.DeleteFunc(n.wires, func(w *wire) bool { return w.ctx.Err() != nil })
	end := func() (*wire, Transport) {
		w := &wire{net: n, delay: delay, inbound: make(chan packet, 1024)}
		w.ctx, w.cancel = context.WithCancel(n.ctx)
		w.deaf.Store(n.client != nil && slices.Contains(n.stalls, kind))
		n.wires = append(n.wires, w)
		t := Transport{ReadWriteCloser: w, Kind: kind}
		if kind == Dedicated {
			t.TryWrite = w.tryWrite
		}
		return w, t
	}
	a, near := end()
	b, far := end()
	a.peer = b
	b.peer = a
	return near, far
}

// wire returns one of the recent ends of paths.
func (n *testNet) wire(i int) *wire {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.wires[i%len(n.wires)]
}

func (w *wire) offer(data []byte) bool {
	select {
	case w.peer.inbound <- packet{time.Now().Add(w.delay), bytes.Clone(data)}:
		return true
	default:
		return false
	}
}

func (w *wire) tryWrite(p []byte) bool {
	if len(p)%3 != 0 && w.offer(p) {
		return true
	}
	w.buffered = bytes.Clone(p)
	return false
}

func (w *wire) Write(p []byte) (int, error) {
	all := slices.Concat(w.buffered, p)
	w.buffered = nil
	for chunk := range slices.Chunk(all, 10_000) {
		if rate := w.net.rate; rate > 0 {
			job.Sleep(w.ctx, time.Duration(len(chunk))*time.Second/time.Duration(rate)) // bubble: the calling test's
		}
		select {
		case w.peer.inbound <- packet{time.Now().Add(w.delay), chunk}:
		case <-w.ctx.Done():
			return 0, errBroken
		}
	}
	return len(p), nil
}

func (w *wire) Read(p []byte) (int, error) {
	if len(w.unread) == 0 {
		select {
		case next := <-w.inbound:
			job.Sleep(w.ctx, time.Until(next.due))                                      // bubble: the calling test's
			for (w.net.down.Load() || w.deaf.Load()) && job.Sleep(w.ctx, time.Second) { // bubble: the calling test's
			}
			w.unread = next.data
		case <-w.ctx.Done():
		}
	}
	if w.ctx.Err() != nil || len(w.unread) == 0 {
		return 0, errBroken
	}
	n := copy(p, w.unread)
	w.unread = w.unread[n:]
	return n, nil
}

func (w *wire) Close() error {
	w.cancel()
	w.offer(nil)
	return nil
}
