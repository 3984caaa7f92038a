// Command registry-mirror runs on every host of a cluster and serves container images to local
// clients: from its cache, from the nearest host that has them, or from the upstream registry. It
// is a minimal example of package mirror; tapestry daemon --mirror has more settings.
//
//	[TAPESTRY_JOIN=TOKEN] registry-mirror FOLDER
//
// FOLDER holds the node's state and the cache. The first host needs no token, and prints one for
// the others.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: [TAPESTRY_JOIN=TOKEN] registry-mirror FOLDER")
	}
	cfg := tapestry.Config{Dir: os.Args[1], Token: os.Getenv("TAPESTRY_JOIN"), Create: true}
	node, m, err := start(context.Background(), cfg)
	if err != nil {
		log.Fatal(err)
	}
	if cfg.Token == "" {
		token, err := node.Invite()
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("start other hosts with TAPESTRY_JOIN=" + token)
	}
	fmt.Println("mirror at http://127.0.0.1:5050")
	log.Fatal(http.ListenAndServe("127.0.0.1:5050", m))
}

// start joins the overlay and opens the mirror.
func start(ctx context.Context, cfg tapestry.Config) (*tapestry.Node, *mirror.Mirror, error) {
	node, err := tapestry.Open(ctx, cfg)
	if err != nil {
		return nil, nil, err
	}
	m, err := mirror.New(mirror.Config{Node: node, Host: node.Host(), Folder: filepath.Join(cfg.Dir, "cache")})
	if err != nil {
		return nil, nil, errors.Join(err, node.Close())
	}
	return node, m, nil
}
