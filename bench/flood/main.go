// Command flood measures the latency of messages to a target node while another node repeatedly
// publishes and withdraws ten thousand objects. Each role runs in its own process, so that it can
// be pinned to a CPU:
//
//	go build -o /tmp/flood ./flood
//	taskset -c 0 /tmp/flood asked &                     # the target; prints its address
//	taskset -c 1 /tmp/flood asker ADDRESS &             # prints the latency per 1000 messages
//	taskset -c 1 nice -n 19 /tmp/flood flooder ADDRESS  # start once the latency is stable
//
// The role "asker" is a member, so it receives a third of the pointers from the target. The role
// "client" sends the same messages, but receives no pointers. To simulate a higher RTT, delay the
// packets to and from the sender's port.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

const app = "flood"

func main() {
	if err := run(context.Background(), os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	roles := map[string]func(context.Context, *tapestry.Node, tapestry.ID) error{"asker": measureLatency, "client": measureLatency, "flooder": flood}
	h, err := libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/udp/0/quic-v1"), tapestry.HostOptions(tapestry.DefaultMaxLinks))
	if err != nil {
		return err
	}
	mode := tapestry.ModeServer
	if slices.Contains(args, "client") {
		mode = tapestry.ModeClient
	}
	n, err := tapestry.New(h, tapestry.WithMode(mode))
	if err != nil {
		return err
	}
	n.Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
	switch {
	case len(args) == 1 && args[0] == "asked":
		fmt.Printf("%s/p2p/%s\n", h.Addrs()[0], h.ID())
		if err := n.Join(ctx); err != nil {
			return err
		}
		select {}
	case len(args) == 2 && roles[args[0]] != nil:
		target, err := peer.AddrInfoFromString(args[1])
		if err == nil {
			err = n.Join(ctx, *target)
		}
		if err != nil {
			return err
		}
		return roles[args[0]](ctx, n, tapestry.NodeIDFromPeer(target.ID))
	}
	return errors.New("usage: flood asked, or flood asker|client|flooder ADDRESS")
}

func measureLatency(ctx context.Context, n *tapestry.Node, target tapestry.ID) error {
	for {
		took := make([]time.Duration, 1000)
		for i := range took {
			began := time.Now()
			if _, err := n.RouteToNode(ctx, target, app, nil, tapestry.Exactly); err != nil {
				return err
			}
			took[i] = time.Since(began)
			time.Sleep(2 * time.Millisecond)
		}
		slices.Sort(took)
		fmt.Println("p50", took[500], "p90", took[900], "p99", took[990])
	}
}

func flood(ctx context.Context, n *tapestry.Node, _ tapestry.ID) error {
	for {
		gs := make([]tapestry.GUID, 10_000)
		for i := range gs {
			gs[i] = tapestry.GUIDFromBytes(fmt.Append(nil, i))
		}
		if _, err := n.PublishObjects(ctx, app, slices.Values(gs)); err != nil {
			return err
		}
		if _, err := n.UnpublishObjects(ctx, app, slices.Values(gs)); err != nil {
			return err
		}
	}
}
