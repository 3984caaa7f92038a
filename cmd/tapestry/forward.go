package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/forward"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// servicesTimeout is the default timeout of tapestry services.
const servicesTimeout = 30 * time.Second

func (c *cli) expose() *cobra.Command {
	var spec forward.ExposeSpec
	cmd := &cobra.Command{
		Use:   "expose NAME HOST:PORT",
		Short: "Make a local TCP server a replica of a service",
		Long: `Publish the TCP server at HOST:PORT as a replica of the service NAME, until interrupted. Every
member of the overlay can then reach that address, and no other, with tapestry connect.

The replica is published only while the server accepts connections or, with --check, while the URL
responds with a status below 400. A connection that the server refuses goes to another replica.
When interrupted, the command withdraws the replica and gives open connections a few seconds.

To expose a server permanently, use the daemon's setting expose.`,
		Example: `  tapestry expose weather 127.0.0.1:8080 --check http://127.0.0.1:8080/healthz
  tapestry expose cache 127.0.0.1:6379`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			spec.Name, spec.Backend = args[0], args[1]
			if err := spec.Validate(); err != nil {
				return cmdline.Usage(err)
			}
			client, err := c.client(cmd, 0)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM)
			defer stop()
			active, err := c.keepRunning(ctx, func(emit func(forward.Event)) error { return client.Expose(ctx, spec, emit) })
			if err == nil && active { // Wait for the drain, so that the caller can then stop the server.
				_, err = client.Unexpose(context.WithoutCancel(ctx), control.UnexposeRequest{Name: spec.Name})
			}
			return err
		},
	}
	cmd.Flags().StringVar(&spec.Check, "check", "", "URL of a health check (default: connect to HOST:PORT)")
	return cmd
}

func (c *cli) connect() *cobra.Command {
	var spec forward.ConnectSpec
	var peers []string
	cmd := &cobra.Command{
		Use:   "connect NAME HOST:PORT",
		Short: "Make a service reachable at a local port",
		Long: `Listen at HOST:PORT until interrupted, and forward each connection to a nearby replica of the
service NAME. Connections are spread among replicas that are about equally near, and avoid those
that fail.

Any member of the overlay can publish any name. Unless you trust them all, list the peer IDs of the
genuine replicas with --peer. "tapestry id" prints the peer ID on a replica's host.

To keep the port open permanently, use the daemon's setting connect.`,
		Example: `  tapestry connect weather 127.0.0.1:9000 &
  curl http://127.0.0.1:9000/`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			spec.Name, spec.Listen = args[0], args[1]
			err := spec.Validate()
			for _, id := range peers {
				err = cmp.Or(err, spec.Pin(id))
			}
			if err != nil {
				return cmdline.Usage(err)
			}
			client, err := c.client(cmd, 0)
			if err != nil {
				return err
			}
			_, err = c.keepRunning(cmd.Context(), func(emit func(forward.Event)) error { return client.Connect(cmd.Context(), spec, emit) })
			return err
		},
	}
	cmd.Flags().StringArrayVar(&peers, "peer", nil, "use only the replica with this peer ID; repeatable (default: any)")
	cmd.Flags().StringVar(&spec.Prefer, "prefer", "", "prefer replicas in this zone, even if others are nearer")
	cmd.Flags().StringVar(&spec.LocalOnly, "local-only", "", "use only replicas in this zone")
	return cmd
}

// reconnectInterval is how often expose and connect try to reach a daemon that has stopped.
const reconnectInterval = time.Second

// keepRunning runs an operation of the daemon until ctx is done, and prints its events. Once it has
// started, it is repeated after any error, so that it outlasts a restart of the daemon. active
// reports whether it was running in the end.
func (c *cli) keepRunning(ctx context.Context, run func(emit func(forward.Event)) error) (active bool, err error) {
	for started, last := false, ""; ; {
		active = false
		err = run(func(e forward.Event) {
			started, active, last = true, true, ""
			c.printEvent(e)
		})
		if err == nil || !started {
			return active, err
		}
		if err.Error() != last {
			last = err.Error()
			c.printEvent(forward.Event{Warning: true, Text: last + "; retrying"})
		}
		if !job.Sleep(ctx, reconnectInterval) {
			return false, nil
		}
	}
}

// printEvent prints a change of a service. A closed output does not stop the service.
func (c *cli) printEvent(e forward.Event) {
	if e.Warning && !c.JSON {
		fmt.Fprintln(c.Err, "warning:", termui.Escape(e.Text))
	} else {
		_ = c.Print(e, func(w io.Writer) { fmt.Fprintln(w, e.Text) })
	}
}

func (c *cli) services() *cobra.Command {
	return &cobra.Command{
		Use:   "services [NAME...]",
		Short: "List services, their replicas and round-trip times",
		Long: `List the nearest 16 replicas of the named services, or of all services in the overlay. A replica
is active if this host's connections would go to it, and standby if nearer ones are available.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := c.client(cmd, servicesTimeout)
			if err != nil {
				return err
			}
			a, err := client.Services(cmd.Context(), control.ServicesRequest{Names: args})
			if err != nil {
				return err
			}
			return c.Print(a, func(w io.Writer) { serviceTable(w, a.Services) })
		},
	}
}

func serviceTable(w io.Writer, services []control.Service) {
	if len(services) == 0 {
		fmt.Fprintln(w, "no services")
		return
	}
	termui.Row(w, "SERVICE", "PEER", "ZONE", "RTT", "STATE")
	for _, s := range services {
		if len(s.Replicas) == 0 {
			termui.Row(w, s.Name, "-", "-", "-", cmp.Or(s.Error, "no replicas"))
		}
		for _, r := range s.Replicas {
			rtt := "-"
			if r.RTTMs > 0 {
				rtt = termui.Millis(r.RTTMs)
			}
			termui.Row(w, s.Name, r.Peer, cmp.Or(r.Zone, "-"), rtt, r.State)
		}
	}
}
