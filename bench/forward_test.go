package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/control"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
)

// peerBlocker is a connection gater that blocks all connections to one peer.
type peerBlocker struct{ other atomic.Value }

func (a *peerBlocker) allows(p peer.ID) bool                             { return a.other.Load() != p }
func (a *peerBlocker) InterceptPeerDial(p peer.ID) bool                  { return a.allows(p) }
func (*peerBlocker) InterceptAddrDial(peer.ID, multiaddr.Multiaddr) bool { return true }
func (*peerBlocker) InterceptAccept(network.ConnMultiaddrs) bool         { return true }
func (a *peerBlocker) InterceptSecured(_ network.Direction, p peer.ID, _ network.ConnMultiaddrs) bool {
	return a.allows(p)
}
func (*peerBlocker) InterceptUpgraded(network.Conn) (bool, control.DisconnectReason) { return true, 0 }

// newChain starts three hosts, of which the first and the last can communicate only through the
// second.
func newChain(b *testing.B) (hosts [3]host.Host) {
	blockers := [3]*peerBlocker{{}, {}, {}}
	for i := range hosts {
		h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/udp/0/quic-v1"), tapestry.HostOptions(tapestry.DefaultMaxLinks),
			libp2p.ConnectionGater(blockers[i]))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { h.Close() })
		hosts[i] = h
	}
	blockers[0].other.Store(hosts[2].ID())
	blockers[2].other.Store(hosts[0].ID())
	return hosts
}

const (
	messageSize = 1 << 10
	inFlight    = 256
)

// BenchmarkForwardHosts sends 1 KiB messages from one host through a second to a third, and waits
// for the replies. "stream" is the baseline with plain buffered libp2p streams. msgs/s is measured
// with 256 messages in flight, and p50-µs and p99-µs with one.
func BenchmarkForwardHosts(b *testing.B) {
	b.Run("tapestry", func(b *testing.B) { measureSends(b, overlayChain(b)) })
	b.Run("stream", func(b *testing.B) { measureSends(b, streamChain(b)) })
}

func measureSends(b *testing.B, send func(payload []byte) error) {
	payload := make([]byte, messageSize)
	for range 1000 {
		if err := send(payload); err != nil {
			b.Fatal(err)
		}
	}
	var work sync.WaitGroup
	var left atomic.Int64
	rounds, began := 0, time.Now()
	for ; b.Loop(); rounds++ {
		const many = 20_000
		left.Store(many)
		for range inFlight {
			work.Go(func() {
				for left.Add(-1) >= 0 {
					if err := send(payload); err != nil {
						b.Error(err)
						return
					}
				}
			})
		}
		work.Wait()
		b.ReportMetric(many*float64(rounds+1)/time.Since(began).Seconds(), "msgs/s")
	}
	b.StopTimer()
	took := make([]time.Duration, 5000)
	for i := range took {
		at := time.Now()
		if err := send(payload); err != nil {
			b.Fatal(err)
		}
		took[i] = time.Since(at)
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-µs")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-µs")
}

// overlayChain forms an overlay of the three hosts, and returns a function that sends a message
// from the first to the last.
func overlayChain(b *testing.B) func([]byte) error {
	hosts := newChain(b)
	var nodes [3]*tapestry.Node
	for _, i := range []int{1, 0, 2} {
		n, err := tapestry.New(hosts[i])
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { n.Close() })
		var seeds []peer.AddrInfo
		if i != 1 {
			seeds = append(seeds, *host.InfoFromHost(hosts[1]))
		}
		if err := n.Join(b.Context(), seeds...); err != nil {
			b.Fatal(err)
		}
		nodes[i] = n
	}
	var handled, answered, unsure atomic.Int64
	nodes[2].Handle("bench", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
		handled.Add(1)
		return []byte{1}, nil
	}))
	b.Cleanup(func() {
		if unsure.Load() > 0 {
			b.Logf("of %d messages that may have been delivered, %d were", unsure.Load(), handled.Load()-answered.Load())
		}
	})
	send := func(payload []byte) error {
		for {
			began := time.Now()
			_, err := nodes[0].RouteToNode(context.Background(), nodes[2].ID(), "bench", payload, tapestry.Exactly)
			switch {
			case err == nil:
				answered.Add(1)
				return nil
			case errors.Is(err, tapestry.ErrMaybeDelivered):
				unsure.Add(1)
				return fmt.Errorf("after %v: %w", time.Since(began), err)
			case !errors.Is(err, tapestry.ErrBusy):
				return err
			}
			<-time.After(10 * time.Millisecond) // realtime: backs off among real hosts
		}
	}
	for try := 0; send(nil) != nil; try++ { // wait until the first node has a route to the last
		<-time.After(100 * time.Millisecond) // realtime: polls real hosts
		if try == 200 {
			b.Fatal("no route to the last host")
		}
	}
	return send
}

// streamChain connects the three hosts with streams that the second host relays, and returns a
// function that sends a message from the first to the last.
func streamChain(b *testing.B) func([]byte) error {
	hosts := newChain(b)
	const proto = "/relay"
	copyAll := func(to, from network.Stream) {
		w, r := bufio.NewWriter(to), bufio.NewReader(from)
		for {
			c, err := r.ReadByte()
			if err != nil {
				return
			}
			w.WriteByte(c)
			if more, _ := r.Peek(r.Buffered()); len(more) > 0 {
				w.Write(more)
				r.Discard(len(more))
			}
			if r.Buffered() == 0 {
				w.Flush()
			}
		}
	}
	hosts[2].SetStreamHandler(proto, func(s network.Stream) {
		r, w := bufio.NewReader(s), bufio.NewWriter(s)
		for buf := make([]byte, messageSize); ; {
			if _, err := io.ReadFull(r, buf); err != nil {
				return
			}
			w.WriteByte(1)
			if r.Buffered() < messageSize {
				w.Flush()
			}
		}
	})
	open := func(from, to int) network.Stream {
		if err := hosts[from].Connect(b.Context(), *host.InfoFromHost(hosts[to])); err != nil {
			b.Fatal(err)
		}
		s, err := hosts[from].NewStream(b.Context(), hosts[to].ID(), proto)
		if err != nil {
			b.Fatal(err)
		}
		return s
	}
	onward := open(1, 2)
	hosts[1].SetStreamHandler(proto, func(s network.Stream) {
		go copyAll(s, onward)
		copyAll(onward, s)
	})
	s := open(0, 1)
	var mu sync.Mutex
	out, waiting := bufio.NewWriter(s), make(chan chan struct{}, 2*inFlight)
	wake := make(chan struct{}, 1)
	go func() { // flushes between writes, as a node's stream writer does
		for range wake {
			mu.Lock()
			out.Flush()
			mu.Unlock()
		}
	}()
	go func() {
		for r := bufio.NewReader(s); ; {
			if _, err := r.ReadByte(); err != nil {
				return
			}
			close(<-waiting)
		}
	}()
	return func(payload []byte) error {
		answered := make(chan struct{})
		mu.Lock()
		waiting <- answered
		out.Write(payload)
		mu.Unlock()
		select {
		case wake <- struct{}{}:
		default:
		}
		<-answered
		return nil
	}
}
