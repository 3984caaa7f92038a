package mux

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A flow is the model of one direction of a connection.
type flow struct {
	content  []byte // what the writer wants to send
	sent     int
	finished bool // the writer has ended the direction regularly
	writeErr error
	received bytes.Buffer
	readErr  error
}

func (f *flow) Write(p []byte) (int, error) { return f.received.Write(p) }

func (f *flow) TryWrite(p []byte) int {
	n, _ := f.Write(p[:min(len(p), 1000)])
	return n
}

func pause(rng *rand.Rand) time.Duration {
	if rng.IntN(4) > 0 {
		return 0
	}
	return time.Duration(rng.Int64N(int64(time.Millisecond) << rng.IntN(17)))
}

func deadlineFrom(rng *rand.Rand) time.Time {
	if d := pause(rng); d > 0 {
		return time.Now().Add(d)
	}
	return time.Time{}
}

func (f *flow) write(c *Conn, rng *rand.Rand) {
	for f.sent < len(f.content) && f.writeErr == nil {
		sleep(pause(rng) / 2)
		c.SetWriteDeadline(deadlineFrom(rng))
		n, err := c.Write(f.content[f.sent:min(len(f.content), f.sent+rng.IntN(2<<rng.IntN(21)))])
		f.sent += n
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			f.writeErr = err
		}
	}
}

func (f *flow) read(c *Conn, rng *rand.Rand) {
	for buf := make([]byte, 1<<17); f.readErr == nil || errors.Is(f.readErr, os.ErrDeadlineExceeded); {
		sleep(pause(rng) / 8)
		c.SetReadDeadline(deadlineFrom(rng))
		if rng.IntN(20) == 0 {
			f.readErr, _ = c.CopyTo(f)
			continue
		}
		n, err := c.Read(buf[:1<<rng.IntN(18)])
		f.received.Write(buf[:n])
		f.readErr = err
	}
}

// A dialogue is the model of a connection. The client is side 0.
type dialogue struct {
	flows [2]flow
	// abrupt is the side that closes or resets once it has written, without reading to the end.
	abrupt int
	reset  bool
	seed   uint64
}

func (d *dialogue) run(side int, c *Conn) {
	out, in := &d.flows[side], &d.flows[1-side]
	var reading sync.WaitGroup
	reading.Go(func() { in.read(c, rand.New(rand.NewPCG(d.seed, uint64(side)))) })
	out.write(c, rand.New(rand.NewPCG(d.seed, uint64(2+side))))
	out.finished = side != d.abrupt || !d.reset
	switch {
	case side != d.abrupt:
		c.CloseWrite()
	case d.reset:
		c.Reset()
	default:
		c.Close()
	}
	reading.Wait()
	c.Close()
}

func (d *dialogue) check(mayFail bool) error {
	for side := range d.flows {
		f := &d.flows[side]
		got, cutShort := f.received.Len(), d.abrupt == 1-side
		switch {
		case !bytes.HasPrefix(f.content[:f.sent], f.received.Bytes()):
			return fmt.Errorf("side %d: the %d bytes received are no prefix of the %d sent", side, got, f.sent)
		case f.readErr == io.EOF && (got != f.sent || !f.finished):
			return fmt.Errorf("side %d: EOF after %d of %d bytes, finished: %v", side, got, f.sent, f.finished)
		case !mayFail && !cutShort && (got != len(f.content) || (f.finished && f.readErr != io.EOF)):
			return fmt.Errorf("side %d: %d of %d bytes: write: %v, read: %v", side, got, len(f.content), f.writeErr, f.readErr)
		}
	}
	return nil
}

// disturb causes a random fault or change of path.
func (n *testNet) disturb(rng *rand.Rand) {
	switch w := n.wire(rng.Int()); rng.IntN(8) {
	case 0:
		w.Close()
	case 1:
		w.deaf.Store(true)
	case 2:
		w.peer.deaf.Store(true)
		w.Close()
	case 3:
		n.down.Store(true)
		sleep(min(4*pause(rng), time.Minute))
		n.down.Store(false)
	case 4:
		n.relayed.Store(rng.IntN(3) == 0)
	default:
		n.client.locked(func() { n.move(rng) })
	}
}

func (n *testNet) move(rng *rand.Rand) {
	s := n.client
	if s.main == nil || s.err != nil {
		return
	}
	c := s.conns[1+rng.Uint32N(s.lastID+1)]
	switch {
	case rng.IntN(4) == 0:
		s.replaceMain(Dedicated)
	case c == nil || c.attaching || !c.accepted:
	case c.path == s.main && rng.IntN(2) == 0:
		s.assignLane(c)
	default:
		c.load.idle = idleRounds
		c.moveTo(s.main)
	}
}

// Random traffic, with half-closes and deadlines, passes random outages and changes of path. Each
// side receives exactly what was sent. If an outage exceeds the grace, it may get a prefix and an
// error instead. Nothing is left afterwards.
func TestRandomHistories(t *testing.T) {
	content := make([]byte, 4<<20)
	rand.NewChaCha8([32]byte{}).Read(content)
	for _, seed := range sizetest.Search(t, 0, sizetest.Of(8, 60, 60)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runHistory(t, seed, content) })
		})
	}
}

func runHistory(t *testing.T, seed uint64, content []byte) {
	rng, faults := rand.New(rand.NewPCG(seed, 0)), rand.New(rand.NewPCG(seed, 1))
	dialogues := make([]dialogue, 12)
	for i := range dialogues {
		dialogues[i] = dialogue{abrupt: rng.IntN(6), reset: rng.IntN(2) == 0, seed: rng.Uint64()}
		for side := range 2 {
			dialogues[i].flows[side].content = content[rng.IntN(1<<20):][:rng.IntN(2<<(4*rng.IntN(6)))]
		}
	}
	budget := rng.IntN(1 << (16 + rng.IntN(12)))
	n := &testNet{budget: NewBudget(budget), rate: rng.IntN(2) << 20}
	n.delay = func() time.Duration { return time.Duration(time.Now().UnixNano()%97) * time.Millisecond }
	var running sync.WaitGroup
	n.start(t, func(c *Conn) {
		var index [1]byte
		if _, err := c.Read(index[:]); err != nil || int(index[0]) == len(dialogues) {
			io.Copy(io.Discard, c)
			c.Close()
			return
		}
		running.Go(func() { dialogues[index[0]].run(1, c) })
	})
	anchor := n.open(t) // A session without connections is not resumed.
	anchor.Write([]byte{byte(len(dialogues))})
	target, mayFail := testTarget, seed%4 == 0
	if mayFail {
		target.Grace = 2 * time.Second
	}
	ch := n.client.Channel(target)
	for i := range dialogues {
		wait := pause(rng)
		running.Go(func() {
			sleep(wait)
			c, err := ch.Open(t.Context())
			if err != nil {
				dialogues[i].flows[0].writeErr = err
				return
			}
			c.Write([]byte{byte(i)})
			dialogues[i].run(0, c)
		})
	}
	for range 80 {
		sleep(time.Duration(faults.Int64N(int64(time.Millisecond) << faults.IntN(13))))
		n.disturb(faults)
	}
	sleep(2 * time.Minute)
	stuck := time.AfterFunc(time.Hour, func() {
		t.Error("the connections are stuck")
		n.client.Abort(errBroken)
		n.server.Abort(errBroken)
	})
	running.Wait()
	stuck.Stop()
	for i := range dialogues {
		if err := dialogues[i].check(mayFail); err != nil {
			t.Errorf("connection %d, %v", i, err)
		}
	}
	sleep(2 * time.Minute)
	if held, left, paths := n.held.Load(), n.budget.left.Load(), n.kinds(); held != 1 || left != int64(budget) || len(paths) != 1 {
		t.Errorf("%d connections and paths %v remain, and %d of %d bytes are free", held, paths, left, budget)
	}
	n.client.locked(func() {
		if len(n.client.conns) != 1 {
			t.Errorf("the client has %d connections", len(n.client.conns))
		}
	})
}
