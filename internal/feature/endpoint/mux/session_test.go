package mux

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// An end is a session that cannot be resumed, with its channel if it is the client's.
type end struct {
	*Session
	channel *Channel
}

func newEnd(transport net.Conn, onOpen func(*Conn)) end {
	var cfg Config
	if onOpen != nil {
		cfg.Lookup = new(testNet).lookup(onOpen)
	}
	e := end{Session: New(Transport{ReadWriteCloser: transport}, cfg)}
	if onOpen == nil {
		e.channel = e.Channel(testTarget)
	}
	return e
}

func encode(frames ...frame) (b []byte) {
	for _, f := range frames {
		b = f.appendTo(b)
	}
	return b
}

func data(id uint32, size int) frame { return frame{frameData, id, uint32(size), make([]byte, size)} }

func dial(id uint32) frame {
	f := testTarget.frame()
	f.id = id
	return f
}

func attach(id uint32, a attachment) frame {
	f := a.frame()
	f.id = id
	return f
}

// feed runs one end of a session on the given input, and never reads its output.
func feed(input []byte, onOpen func(*Conn)) error {
	near, far := net.Pipe()
	defer far.Close()
	go far.Write(input)
	return newEnd(near, onOpen).Run(context.Background())
}

func TestSessionRejectsViolations(t *testing.T) {
	open, full := dial(1), data(1, maxPayload)
	for name, input := range map[string][]byte{
		"oversized frame":        encode(open, data(1, maxPayload+1)),
		"beyond the window":      encode(open, full, full, full, full, data(1, 1)),
		"data after the fin":     encode(open, frame{typ: frameFin, id: 1}, data(1, 1)),
		"ack of nothing":         encode(open, frame{typ: frameAck, id: 1, value: 1}),
		"short dial":             encode(withPayload(frameDial, make([]byte, targetSize-1))),
		"short attach":           encode(withPayload(frameAttach, make([]byte, attachmentSize-1))),
		"attach beyond the data": encode(open, attach(1, attachment{epoch: 1, received: 1})),
		"second promotion":       encode(frame{typ: framePromote}),
		"duplicate open":         encode(open, open),
		"pongs are not read":     bytes.Repeat(encode(frame{typ: framePing}), maxQueued/3),
	} {
		synctest.Test(t, func(t *testing.T) {
			if err := feed(input, (*Conn).Accept); !errors.Is(err, errProtocol) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func FuzzFrame(f *testing.F) {
	f.Add(encode(data(1, 3)))
	f.Add(encode(data(1, maxPayload+1)))
	f.Add(encode(frame{typ: frameWindow, value: 1}, data(1, 0)))
	f.Fuzz(func(t *testing.T, input []byte) {
		got, err := readFrame(bufio.NewReaderSize(bytes.NewReader(input), 2*maxPayload))
		size := map[bool]int{true: int(got.value)}[got.typ.hasPayload()]
		if err == nil && (len(got.payload) != size || size > maxPayload || !bytes.HasPrefix(input, encode(got))) {
			t.Errorf("read %+v", got)
		}
	})
}

func FuzzSession(f *testing.F) {
	f.Add(encode(dial(1), data(1, 3), frame{typ: frameWindow, id: 1, value: 1<<32 - 1}, frame{typ: frameClose, id: 1}))
	f.Add(encode(dial(1), data(1, 3), attach(1, attachment{epoch: 1, idle: true}), frame{typ: frameHeavy, id: 1}, testTarget.frame()))
	f.Add(encode(frame{typ: framePong, value: 1}, frame{typ: frameDrain}, frame{typ: 99}, frame{typ: frameEnd}))
	f.Fuzz(func(t *testing.T, input []byte) {
		synctest.Test(t, func(t *testing.T) {
			echo := func(c *Conn) { go io.Copy(c, c) }
			if feed(input, nil) == nil || feed(input, echo) == nil {
				t.Error("a session ended without a reason")
			}
		})
	})
}

// slowWriter passes 20 KB a second.
type slowWriter struct{ net.Conn }

func (w slowWriter) Write(p []byte) (int, error) {
	for chunk := range slices.Chunk(p, 1000) {
		time.Sleep(time.Duration(len(chunk)) * time.Second / 20_000) // bubble: virtual time of the calling test
		if _, err := w.Conn.Write(chunk); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// Pings are queued behind the data for longer than ServerTimeout.
func TestUploadOnSlowLinkIsNotAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 2 << 20
		near, far := net.Pipe()
		received := make(chan int64)
		client, server := newEnd(slowWriter{near}, nil), newEnd(far, func(c *Conn) {
			c.Accept()
			go func() {
				n, _ := io.Copy(io.Discard, c)
				received <- n
			}()
		})
		go client.Run(t.Context())
		go server.Run(t.Context())
		c, err := client.channel.Open(t.Context())
		if err == nil {
			_, err = c.Write(make([]byte, size))
			c.Close()
			if left := client.Flush(t.Context()); left > 0 {
				t.Errorf("Flush has left %d connections", left)
			}
			client.Abort(net.ErrClosed)
		}
		if n := <-received; err != nil || n != size {
			t.Errorf("%d bytes arrived: %v", n, err)
		}
		time.Sleep(time.Minute)
	})
}

func TestConcurrentWritesAreNotInterleaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writers, size = 4, 300_000
		near, far := net.Pipe()
		client, server := newEnd(near, nil), newEnd(far, func(c *Conn) {
			c.Accept()
			for i := range writers {
				go c.Write(bytes.Repeat([]byte{byte(i)}, size))
			}
		})
		go client.Run(t.Context())
		go server.Run(t.Context())
		c, err := client.channel.Open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for range writers {
			block := make([]byte, size)
			if _, err := io.ReadFull(c, block); err != nil || bytes.Count(block, block[:1]) != size {
				t.Fatalf("a block is mixed, or: %v", err)
			}
		}
	})
}

// runAgainst runs a client against a server that sends first, and then answers each ping with pong.
func runAgainst(t *testing.T, first []frame, pong func(ping uint32) []frame) (end, <-chan error) {
	near, far := net.Pipe()
	go func() {
		far.Write(encode(first...))
		for r := bufio.NewReader(far); ; {
			f, err := readFrame(r)
			if err != nil {
				return
			}
			if f.typ == framePing {
				far.Write(encode(pong(f.value)...))
			}
		}
	}()
	client, ended := newEnd(near, nil), make(chan error, 1)
	go func() { ended <- client.Run(t.Context()) }()
	return client, ended
}

func TestServerCannotPredictPings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rtt = 100 * time.Millisecond
		var previous uint32
		client, ended := runAgainst(t, []frame{{typ: frameKeepalive}}, func(ping uint32) []frame {
			if ping == previous+1 {
				t.Errorf("ping %d follows ping %d", ping, previous)
			}
			previous = ping
			time.Sleep(rtt) // bubble: virtual time of the calling test
			return []frame{{typ: framePong, value: ping}}
		})
		began := time.Now()
		time.Sleep(5 * time.Second)
		status, _ := client.channel.Status()
		if got, alive := status.RTT, status.AliveAt.Sub(began); got != rtt || alive != 2*(rtt+probeDelay) {
			t.Errorf("RTT %v, last answered ping sent after %v", got, alive)
		}
		client.Abort(net.ErrClosed)
		<-ended
	})
}

func TestSessionEndsIfServerIgnoresEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, ended := runAgainst(t, []frame{{typ: frameDrain}}, func(ping uint32) []frame {
			return []frame{{typ: framePong, value: ping}}
		})
		select {
		case <-ended:
		case <-time.After(endTimeout + time.Second):
			t.Error("the session is still running")
		}
	})
}

func TestBudgetBoundsWindowsOfAllSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 3 * initialWindow
		budget := NewBudget(size)
		var accepted []*Conn
		for range 2 {
			near, far := net.Pipe()
			client, server := newEnd(near, nil), newEnd(far, func(c *Conn) {
				accepted = append(accepted, c)
				c.Accept()
				go io.Copy(io.Discard, c)
			})
			server.cfg.Budget = budget
			go client.Run(t.Context())
			go server.Run(t.Context())
			c, err := client.channel.Open(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for range 32 {
				synctest.Wait() // The reader is starved, so its window may grow.
				c.Write(make([]byte, initialWindow))
			}
			synctest.Wait()
		}
		if growth := accepted[0].in.window + accepted[1].in.window - 2*initialWindow; growth != size {
			t.Errorf("the windows have grown by %d bytes, want %d", growth, size)
		}
		for _, c := range accepted {
			c.Close()
		}
		if left := budget.left.Load(); left != size {
			t.Errorf("%d bytes are left after Close, want %d", left, size)
		}
	})
}

func TestSessionStatusFollowsTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 10 * time.Millisecond
		n := (&testNet{delay: fixed(delay)}).start(t, func(*Conn) {})
		if got := n.client.Status(); got.Ready {
			t.Errorf("before the server has answered: %+v", got)
		}
		n.open(t)
		sleep(5 * time.Second)
		if got := n.client.Status(); !got.Ready || got.RTT != 2*delay {
			t.Errorf("got %+v, want ready with an RTT of %v", got, 2*delay)
		}
	})
}

// A pending timer would keep its connection in memory until the deadline.
func TestObsoleteDeadlinesLeaveNoTimers(t *testing.T) {
	for name, end := range map[string]func(*Conn) error{
		"extended": func(c *Conn) error { return c.SetDeadline(time.Now().Add(2 * time.Hour)) },
		"cleared":  func(c *Conn) error { return c.SetDeadline(time.Time{}) },
		"closed":   (*Conn).Close,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := (&testNet{delay: fixed(time.Millisecond)}).start(t, func(*Conn) {}).open(t)
			err := c.SetDeadline(time.Now().Add(time.Hour))
			read, write := c.readDeadline.timer, c.writeDeadline.timer
			if err := errors.Join(err, end(c)); err != nil {
				t.Fatal(err)
			}
			if read.Stop() || write.Stop() {
				t.Errorf("%s: a timer of the old deadline is pending", name)
			}
		})
	}
}
