package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

const (
	askInterval     = time.Second
	shutdownTimeout = 10 * time.Second
)

// runReplica serves on the real network until ctx is done. Without a token, it creates an overlay.
func runReplica(ctx context.Context, cfg tapestry.Config, name string, out io.Writer) error {
	cfg.Create = true
	node, err := tapestry.Open(ctx, cfg)
	if err != nil {
		return err
	}
	defer node.Close()
	if err := serve(ctx, node, name); err != nil {
		return err
	}
	fmt.Fprintln(out, name, "is serving.")
	if cfg.Token == "" {
		token, err := node.Invite()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "On the other hosts, run: export TAPESTRY_JOIN=%s\n", token)
	}
	<-ctx.Done()
	return shutdown(node)
}

// runClient asks for a forecast periodically on the real network, until ctx is done.
func runClient(ctx context.Context, cfg tapestry.Config, city string, out io.Writer) error {
	node, err := tapestry.Open(ctx, cfg)
	if errors.Is(err, tapestry.ErrNoSeeds) && cfg.Token == "" {
		return errors.New("no overlay to join: set TAPESTRY_JOIN to the token that the first replica prints")
	}
	if err != nil {
		return err
	}
	for {
		forecast, took, err := ask(ctx, node, city)
		if err == nil {
			printTimed(out, took, forecast)
		} else if ctx.Err() == nil {
			printTimed(out, took, err.Error())
		}
		select {
		case <-time.After(askInterval):
		case <-ctx.Done():
			return shutdown(node)
		}
	}
}

// shutdown leaves the overlay gracefully, so that no client has to wait for a timeout.
func shutdown(node *tapestry.Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	return node.Shutdown(ctx)
}
