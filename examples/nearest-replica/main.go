// Command nearest-replica is a weather service whose clients reach the nearest live replica. The
// replicas call PublishObject, and the clients call RouteToObject; see weather.go.
//
// Without arguments, it simulates five sites in one process. With "serve NAME" or "ask CITY", it
// runs one replica or one client on the real network.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

const usage = `Usage:
  nearest-replica                      simulate replicas and a client in one process
  nearest-replica [flags] serve NAME   run a replica; the first one prints a token
  nearest-replica [flags] ask CITY     ask the nearest replica once a second

All programs but the first replica need that token in TAPESTRY_JOIN.

Flags:
`

func main() {
	log.SetFlags(0)
	dir := flag.String("state", "", "`directory` that keeps the node's identity and overlay across restarts")
	listen := flag.String("listen", ":0", "`address` to listen on, for UDP and TCP")
	flag.Usage = func() {
		fmt.Fprint(os.Stderr, usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	cfg := tapestry.Config{Dir: *dir, Listen: []string{*listen}, Token: os.Getenv("TAPESTRY_JOIN")}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal exits immediately.

	var err error
	switch {
	case len(os.Args) == 1:
		err = simulate(ctx, os.Stdout)
	case flag.NArg() == 2 && flag.Arg(0) == "serve":
		err = runReplica(ctx, cfg, flag.Arg(1), os.Stdout)
	case flag.NArg() == 2 && flag.Arg(0) == "ask":
		err = runClient(ctx, cfg, flag.Arg(1), os.Stdout)
	default:
		flag.Usage()
		os.Exit(2)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func printTimed(out io.Writer, took time.Duration, text string) {
	fmt.Fprintf(out, "%6d ms  %s\n", took.Milliseconds(), text)
}
