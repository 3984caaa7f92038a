package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/hosts"
)

// This file serves daemons up to release 0.3.0, which have neither Resolve nor Ping. Those of 0.1.0
// lack Examine too.

// resolveByListing looks for a name in the list of all nodes.
func resolveByListing(ctx context.Context, client *control.Client, text string) (tapestry.ID, error) {
	list, err := client.Nodes(ctx, control.NodesRequest{})
	if err != nil {
		return tapestry.ID{}, err
	}
	return hosts.Select(list, text)
}

// pingByRoute pings a node through the overlay.
func pingByRoute(ctx context.Context, client *control.Client, q control.PingRequest) (control.PingReply, error) {
	r, err := client.Route(ctx, control.RouteRequest{To: q.ID, Target: control.ToNode, App: hosts.ProbeApp})
	return control.PingReply{ID: q.ID, Peer: r.Replica.Peer, Path: hosts.PathOverlay, Hops: r.Hops, RTTMs: r.RTTMs}, err
}

// explainOldDaemon adds advice to the error from a daemon that is too old to know the request.
func explainOldDaemon(err error) error {
	if errors.As(err, new(*control.Error)) || errors.Is(err, control.ErrOldDaemon) {
		return err
	}
	return fmt.Errorf("the daemon is older than this command: update and restart it (%w)", err)
}
