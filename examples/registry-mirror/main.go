// Command registry-mirror runs on every host of a cluster and serves container images to local
// clients: from its cache, from the nearest host that has them, or from the upstream registry. It
// is a minimal example of package mirror; tapestry daemon --mirror has more settings.
//
//	registry-mirror FOLDER [SEED]
//
// FOLDER is the cache directory. SEED is the address that another instance prints at startup.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: registry-mirror FOLDER [SEED]")
	}
	h, err := libp2p.New(tapestry.HostOptions(tapestry.DefaultMaxLinks))
	if err != nil {
		log.Fatal(err)
	}
	node, err := join(context.Background(), h, os.Args[2:]...)
	if err != nil {
		log.Fatal(err)
	}
	m, err := mirror.New(mirror.Config{Node: node, Host: h, Folder: os.Args[1]})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("mirror at http://127.0.0.1:5050, seed %s/p2p/%s\n", h.Addrs()[0], h.ID())
	log.Fatal(http.ListenAndServe("127.0.0.1:5050", m))
}

// join creates a node on h and joins the overlay through the given seed addresses.
func join(ctx context.Context, h host.Host, seeds ...string) (*tapestry.Node, error) {
	var known []peer.AddrInfo
	for _, text := range seeds {
		seed, err := peer.AddrInfoFromString(text)
		if err != nil {
			return nil, err
		}
		known = append(known, *seed)
	}
	node, err := tapestry.New(h, tapestry.WithNetwork("registry-mirror"))
	if err != nil {
		return nil, err
	}
	return node, node.Join(ctx, known...)
}
