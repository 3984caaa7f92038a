// Command rendezvous is a libp2p program that finds the other hosts in a room, with libp2p's
// discovery on top of tapestry. With kad-dht, only the call of the constructor would differ.
//
//	rendezvous ROOM            # prints the address of this host
//	rendezvous ROOM ADDRESS    # on further hosts, with the address of any other
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	drouting "github.com/libp2p/go-libp2p/p2p/discovery/routing"
	dutil "github.com/libp2p/go-libp2p/p2p/discovery/util"

	"github.com/tapestry-dolr/tapestry"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: rendezvous ROOM [ADDRESS...]")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	h, err := libp2p.New(tapestry.HostOptions(tapestry.DefaultMaxLinks))
	if err != nil {
		log.Fatal(err)
	}
	if err := errors.Join(run(ctx, h, os.Args[1], os.Args[2:], os.Stdout), h.Close()); err != nil {
		log.Fatal(err)
	}
}

// run connects to the given addresses, and then prints each other host in the room once, until ctx
// is done.
func run(ctx context.Context, h host.Host, room string, addresses []string, out io.Writer) error {
	router, err := tapestry.NewRouting(h, tapestry.WithProtocolPrefix("/rendezvous"))
	if err != nil {
		return err
	}
	defer router.Close()
	for _, a := range h.Addrs() {
		fmt.Fprintf(out, "listening at %s/p2p/%s\n", a, h.ID())
	}
	for _, a := range addresses {
		info, err := peer.AddrInfoFromString(a)
		if err != nil {
			return fmt.Errorf("%s: %w", a, err)
		}
		if err := h.Connect(ctx, *info); err != nil {
			return err
		}
	}

	discovery := drouting.NewRoutingDiscovery(router)
	dutil.Advertise(ctx, discovery, room)
	seen := map[peer.ID]bool{h.ID(): true}
	for tick := time.Tick(2 * time.Second); ; {
		found, err := dutil.FindPeers(ctx, discovery, room)
		if err != nil {
			return err
		}
		for _, info := range found {
			if !seen[info.ID] && h.Connect(ctx, info) == nil {
				seen[info.ID] = true
				fmt.Fprintln(out, "found", info.ID)
			}
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return nil
		}
	}
}
