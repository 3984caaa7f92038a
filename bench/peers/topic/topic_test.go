// Package topic measures the throughput of one topic, from one caller to far beyond saturation. All
// subscribers run in this process, with connections of their own on the loopback interface. A call
// ends when each has answered. The script run compares tapestry with an earlier release and NATS.
package topic

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/tapestry-dolr/tapestry"
)

var (
	system      = flag.String("system", "tapestry", "tapestry or nats")
	name        = flag.String("name", "", "first column of the output")
	subscribers = flag.Int("subscribers", 50, "number of subscribers")
	duration    = flag.Duration("duration", 5*time.Second, "time for each number of callers")
)

var payload = make([]byte, 100)

// A call sends a message, and fails unless all subscribers have confirmed it.
type call func(context.Context) error

// BenchmarkTopic prints the messages per second as a row of a table. Run it with -benchtime 1x.
func BenchmarkTopic(b *testing.B) {
	start := map[string]func() call{"tapestry": startOverlay, "nats": startNATS}[*system]
	if start == nil {
		b.Fatalf("-system %s: want tapestry or nats", *system)
	}
	send := start()
	fmt.Printf("| %s |", *name)
	for _, callers := range []int{1, 4, 16, 64, 256} {
		rate, failed := measure(send, callers)
		if fmt.Printf(" %.0f", rate); failed > 0 {
			fmt.Printf(" (%d failed)", failed)
		}
		fmt.Print(" |")
	}
	fmt.Println()
}

// measure returns the successful calls per second, and the number of the others.
func measure(send call, callers int) (rate float64, failed int64) {
	var good, bad atomic.Int64
	var calls sync.WaitGroup
	began := time.Now()
	for range callers {
		calls.Go(func() {
			for time.Since(began) < *duration {
				ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
				if send(ctx) == nil {
					good.Add(1)
				} else {
					bad.Add(1)
				}
				cancel()
			}
		})
	}
	calls.Wait()
	return float64(good.Load()) / time.Since(began).Seconds(), bad.Load()
}

func startOverlay() call {
	ctx, topic := context.Background(), tapestry.GUIDFromBytes([]byte("topic"))
	var seeds []peer.AddrInfo
	join := func() *tapestry.Node {
		h := must(libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/udp/0/quic-v1"), tapestry.HostOptions(tapestry.DefaultMaxLinks)))
		node := must(tapestry.New(h))
		node.Handle("feed", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
		check(node.Join(ctx, seeds...))
		seeds = []peer.AddrInfo{*host.InfoFromHost(h)}
		return node
	}
	sender := join()
	for range *subscribers {
		check(join().PublishObject(ctx, topic, "feed"))
	}
	time.Sleep(10 * time.Second) // realtime: the pointers reach all their holders
	return func(ctx context.Context) error {
		report, err := sender.RouteToAll(ctx, topic, "feed", payload)
		if err == nil && report.Handled != *subscribers {
			err = errors.New("not all have answered")
		}
		return err
	}
}

// startNATS starts one server, without TLS.
func startNATS() call {
	s := must(natsd.NewServer(&natsd.Options{Host: "127.0.0.1", Port: -1, NoLog: true, NoSigs: true}))
	if s.Start(); !s.ReadyForConnections(20 * time.Second) {
		log.Fatal("the NATS server did not start")
	}
	for range *subscribers {
		c := must(nats.Connect(s.ClientURL()))
		must(c.Subscribe("topic", func(m *nats.Msg) { m.Respond(nil) }))
		check(c.Flush())
	}
	sender := must(nats.Connect(s.ClientURL()))
	return func(ctx context.Context) error {
		replies := must(sender.SubscribeSync(nats.NewInbox()))
		defer replies.Unsubscribe()
		err := sender.PublishRequest("topic", replies.Subject, payload)
		for i := 0; i < *subscribers && err == nil; i++ {
			_, err = replies.NextMsgWithContext(ctx)
		}
		return err
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
