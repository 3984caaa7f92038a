// Command contentstore is a content-addressed file store on an overlay. Hosts exchange blocks over
// bitswap. A host fetches each block from the nearest host that has it, and then serves the block
// too.
//
//	contentstore add FOLDER                     # prints a CID and addresses, and serves until interrupted
//	contentstore get --seed ADDRESS CID OUT     # downloads CID to the path OUT
//	contentstore get --seed ADDRESS --serve CID OUT
//
// The example is a module of its own: build it in this directory.
//
// Blocks are kept in memory. IPFS nodes and Helia can also fetch them over bitswap, after looking
// up the hosts' addresses through the HTTP service of a tapestry daemon (tapestry daemon --network
// contentstore --private=false --seed ADDRESS --http 127.0.0.1:8190).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dsync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
)

// network is the overlay's name.
const network = "contentstore"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil && !errors.Is(err, flag.ErrHelp) {
		log.Fatal(err)
	}
}

var errUsage = errors.New("usage: contentstore add [flags] FOLDER, or contentstore get [flags] CID OUT")

// settings holds the parsed command line.
type settings struct {
	verb, listen, seed string
	serve              bool
	args               []string
}

func parse(args []string) (s settings, err error) {
	if len(args) == 0 {
		return s, errUsage
	}
	s.verb = args[0]
	flags := flag.NewFlagSet(s.verb, flag.ContinueOnError)
	flags.StringVar(&s.listen, "listen", "/ip4/127.0.0.1/tcp/0", "multiaddr to listen on")
	flags.StringVar(&s.seed, "seed", "", "multiaddr of a bootstrap peer; if empty, start a new overlay")
	flags.BoolVar(&s.serve, "serve", false, "keep serving the downloaded blocks")
	if err := flags.Parse(args[1:]); err != nil {
		return s, err
	}
	s.args = flags.Args()
	switch {
	case s.verb == "add" && len(s.args) == 1:
		s.serve = true
		return s, nil
	case s.verb == "get" && len(s.args) == 2:
		return s, nil
	}
	return s, errUsage
}

// run executes the command given by args, and prints the result to out.
func run(ctx context.Context, args []string, out io.Writer) error {
	cmd, err := parse(args)
	if err != nil {
		return err
	}
	h, err := libp2p.New(libp2p.ListenAddrStrings(cmd.listen), tapestry.HostOptions(tapestry.DefaultMaxLinks))
	if err != nil {
		return err
	}
	defer h.Close()
	router, err := join(h, cmd.seed)
	if err != nil {
		return err
	}
	defer leave(router.Node())
	s := open(ctx, router, dsync.MutexWrap(datastore.NewMapDatastore()), nil)
	defer s.close()
	if err := s.do(ctx, cmd, out); err != nil || !cmd.serve {
		return err
	}
	for _, a := range h.Addrs() {
		fmt.Fprintf(out, "serving at %s/p2p/%s\n", a, h.ID())
	}
	<-ctx.Done()
	return nil
}

func (s *store) do(ctx context.Context, cmd settings, out io.Writer) error {
	if cmd.verb == "add" {
		root, err := s.add(ctx, cmd.args[0])
		if err == nil {
			fmt.Fprintln(out, root)
		}
		return err
	}
	root, err := cid.Decode(cmd.args[0])
	if err != nil {
		return fmt.Errorf("%s: %w", cmd.args[0], err)
	}
	return s.get(ctx, root, cmd.args[1])
}

// join starts a node on h. With a seed, it waits until the node is in that seed's overlay.
func join(h host.Host, seed string) (*tapestry.Routing, error) {
	// The blocks stay announced for as long as the host runs.
	opts := []tapestry.Option{tapestry.WithNetwork(network), tapestry.WithProvideTTL(0)}
	if seed == "" {
		return tapestry.NewRouting(h, opts...)
	}
	seeds, err := tapestry.ParseSeeds(seed)
	if err != nil {
		return nil, err
	}
	router, err := tapestry.NewRouting(h, append(opts, tapestry.WithSeeds(seeds))...)
	if err != nil {
		return nil, err
	}
	if err := <-router.RefreshRoutingTable(); err != nil {
		return nil, errors.Join(err, router.Close())
	}
	return router, nil
}

// leave withdraws this host's blocks from the overlay.
func leave(node *tapestry.Node) {
	ctx, cancel := context.WithTimeout(context.Background(), tapestry.DefaultTimeout)
	defer cancel()
	if err := node.Shutdown(ctx); err != nil {
		log.Print(err)
	}
}
