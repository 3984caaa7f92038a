// Command one-leader starts three hosts in one process, which elect a leader to run a job. When the
// leader is killed, another host takes over.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx, newLocalHost, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// step is one unit of work, with the node that performed it and that leader's fencing token.
type step struct {
	by    *tapestry.Node
	fence uint64
}

// newLocalHost starts a libp2p host on the loopback interface.
func newLocalHost() (host.Host, error) {
	return libp2p.New(libp2p.ListenAddrStrings("/ip4/127.0.0.1/tcp/0"),
		tapestry.HostOptions(tapestry.DefaultMaxLinks))
}

// run runs the example on hosts from newHost, and prints its progress to out.
func run(ctx context.Context, newHost func() (host.Host, error), out io.Writer) error {
	hosts, nodes, err := start(ctx, newHost)
	for _, h := range hosts {
		defer h.Close()
	}
	for _, n := range nodes {
		defer n.Close()
	}
	if err != nil {
		return err
	}
	var members []tapestry.ID
	for _, n := range nodes {
		members = append(members, n.ID())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	steps, failed := make(chan step), make(chan error, len(nodes))
	for _, n := range nodes {
		go func() { failed <- work(ctx, n, members, steps) }()
	}

	// The receiver of the work rejects steps with an outdated fencing token, which come from a former
	// leader.
	latest := uint64(0)
	for done := 0; done < 6; {
		select {
		case s := <-steps:
			if s.fence < latest {
				continue
			}
			latest = s.fence
			done++
			fmt.Fprintf(out, "step %d by %s, leader %d\n", done, s.by.ID().Short(), s.fence)
			if done == 3 {
				fmt.Fprintln(out, s.by.ID().Short(), "is killed")
				s.by.Close()
			}
		case err := <-failed:
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// work waits until n becomes the leader, and then sends steps until n loses the leadership.
func work(ctx context.Context, n *tapestry.Node, members []tapestry.ID, steps chan<- step) error {
	leader, err := n.Register(ctx, "job", members...)
	if err != nil {
		return err
	}
	leading, err := leader.Lead(ctx, time.Second)
	if err != nil {
		return err
	}
	for {
		select {
		case <-leading.Done():
			return nil
		case <-time.After(100 * time.Millisecond):
		}
		select {
		case <-leading.Done():
			return nil
		case steps <- step{n, leading.Fence()}:
		}
	}
}

// start starts three nodes. The members of a register must keep their state across crashes, so a
// real program needs a persistent datastore instead of this in-memory one.
func start(ctx context.Context, newHost func() (host.Host, error)) (hosts []host.Host, nodes []*tapestry.Node, err error) {
	var seeds []peer.AddrInfo
	for range 3 {
		h, err := newHost()
		if err != nil {
			return hosts, nodes, err
		}
		hosts = append(hosts, h)
		n, err := tapestry.New(h, tapestry.WithNetwork("job"), tapestry.WithDatastore(sync.MutexWrap(datastore.NewMapDatastore())))
		if err != nil {
			return hosts, nodes, err
		}
		nodes = append(nodes, n)
		if err := n.Join(ctx, seeds...); err != nil {
			return hosts, nodes, err
		}
		if err := n.WaitReady(ctx); err != nil {
			return hosts, nodes, err
		}
		seeds = []peer.AddrInfo{*host.InfoFromHost(h)}
	}
	return hosts, nodes, nil
}
