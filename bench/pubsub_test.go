package bench

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

const (
	newsMessages = 20
	newsSize     = 10_000
)

// deliveries records when each message was sent, and the delay of each delivery to each host.
type deliveries struct {
	mu    sync.Mutex
	sent  [newsMessages]time.Time
	after [newsMessages]map[int][]time.Duration
}

func (n *deliveries) got(host int, payload []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	i := binary.BigEndian.Uint64(payload)
	if n.after[i] == nil {
		n.after[i] = make(map[int][]time.Duration)
	}
	n.after[i][host] = append(n.after[i][host], time.Since(n.sent[i]))
}

// broadcasters are the compared systems. start subscribes every host, and returns a function that
// sends a message from one host to all.
var broadcasters = []struct {
	name  string
	start func(*world, *deliveries) (send func(from int, payload []byte))
}{
	{"tapestry, `RouteToAll`", (*world).startRouteToAll},
	{"gossipsub", (*world).startGossip},
}

func (w *world) startRouteToAll(all *deliveries) func(int, []byte) {
	w.startTapestry()
	object := tapestry.GUIDFromBytes([]byte("news"))
	for i, n := range w.nodes {
		n.Handle("news", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
			all.got(i, m.Payload)
			return nil, nil
		}))
		if err := n.PublishObject(w.t.Context(), object, "news"); err != nil {
			w.t.Fatal(err)
		}
	}
	return func(from int, payload []byte) {
		if _, err := w.nodes[from].RouteToAll(w.t.Context(), object, "news", payload); err != nil {
			w.t.Error(err)
		}
	}
}

// startGossip starts gossipsub on every host. It connects each host to up to eight others, as peer
// discovery would.
func (w *world) startGossip(all *deliveries) func(int, []byte) {
	ctx, cancel := context.WithCancel(context.Background())
	w.t.Cleanup(cancel)
	var topics []*pubsub.Topic
	w.startHosts(func(h host.Host, seeds []peer.AddrInfo) {
		ps, err := pubsub.NewGossipSub(ctx, h)
		if err != nil {
			w.t.Fatal(err)
		}
		topic, err := ps.Join("news")
		if err != nil {
			w.t.Fatal(err)
		}
		sub, err := topic.Subscribe()
		if err != nil {
			w.t.Fatal(err)
		}
		i := len(topics)
		topics = append(topics, topic)
		go func() {
			for {
				m, err := sub.Next(ctx)
				if err != nil {
					return
				}
				all.got(i, m.Data)
			}
		}()
		for range 5 {
			if i > 3 {
				seeds = append(seeds, *host.InfoFromHost(w.hosts[rand.New(rand.NewPCG(w.seed, uint64(i*8+len(seeds)))).IntN(i)]))
			}
		}
		for _, s := range seeds {
			if err := h.Connect(w.t.Context(), s); err != nil {
				w.t.Fatal(err)
			}
		}
	})
	return func(from int, payload []byte) {
		if err := topics[from].Publish(ctx, payload); err != nil {
			w.t.Error(err)
		}
	}
}

// TestCompareNews prints the delivery rate, latency and cost of broadcasts, without packet loss and
// with 20 % loss.
func TestCompareNews(t *testing.T) {
	table := "| | loss | delivered | twice | median | slowest | bytes per delivery |\n| --- | --- | --- | --- | --- | --- | --- |\n"
	for _, loss := range []float64{0, 0.2} {
		for _, b := range broadcasters {
			synctest.Test(t, func(t *testing.T) {
				w, all := newWorld(t, *size, *seed), new(deliveries)
				send := b.start(w, all)
				w.net.SetLoss(loss)
				time.Sleep(30 * time.Second)
				idle, _ := w.net.Traffic()
				time.Sleep(time.Minute)
				before, _ := w.net.Traffic()
				for i := range newsMessages {
					payload := make([]byte, newsSize)
					binary.BigEndian.PutUint64(payload, uint64(i))
					all.mu.Lock()
					all.sent[i] = time.Now()
					all.mu.Unlock()
					go send(i%4, payload)
					time.Sleep(3 * time.Second)
				}
				after, _ := w.net.Traffic()
				time.Sleep(2 * time.Minute)
				all.mu.Lock()
				defer all.mu.Unlock()
				var delays []time.Duration
				twice := 0
				for _, hosts := range all.after {
					for _, times := range hosts {
						delays = append(delays, times[0])
						twice += len(times) - 1
					}
				}
				slices.Sort(delays)
				want := newsMessages * *size
				table += fmt.Sprintf("| %s | %.0f %% | %.2f %% | %d | %v | %v | %d |\n", b.name, 100*loss, 100*float64(len(delays))/float64(want), twice,
					delays[len(delays)/2].Round(time.Millisecond), delays[len(delays)-1].Round(time.Millisecond),
					(int(after-before)-int(before-idle))/len(delays))
			})
		}
	}
	fmt.Printf("%d hosts, %d messages of %d bytes, seed %d\n\n%s", *size, newsMessages, newsSize, *seed, table)
}
