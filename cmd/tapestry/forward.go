package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// servicesTimeout is the default timeout of tapestry services.
const servicesTimeout = 30 * time.Second

func (c *cli) expose() *cobra.Command {
	options := pflag.NewFlagSet("expose", pflag.ContinueOnError)
	options.StringArray("allow", nil, "peer ID or node ID of a host that may connect, or '[]' for none; repeatable (default: every member)")
	options.Bool("proxy-protocol", false, "send the caller's address, and its peer ID as TLV 0xE0, in a PROXY protocol v2 header")
	options.String("check", "", "health check: a URL that must respond with a status below 400, tcp or none (default: judge by the callers' connections)")
	options.Duration("check-interval", 0, "time between health checks, or between probes of a server that is down (default: 1s)")
	options.Duration("check-timeout", 0, "timeout of a health check (default: 10s, or 30s for a host name without --check)")
	options.String("check-ca", "", "PEM file with the certificate authorities for an https check (default: the system's)")
	options.Duration("grace", 0, "longest time for which connections wait for an unreachable caller (default: what the caller asks for, up to 24h)")
	cmd := &cobra.Command{
		Use:   "expose NAME [HOST:]PORT",
		Short: "Make a local TCP server a replica of a service",
		Long: `Publish the TCP server at HOST:PORT as a replica of the service NAME, until interrupted. HOST is
127.0.0.1 by default. Members of the overlay can then reach that address, and no other, with
tapestry connect. Several servers on one host can share a name.

To the server, all callers appear to come from this host. If it trusts local clients, as many
databases do, list the callers with --allow. "tapestry id" prints the peer ID on a caller's host.

The replica is published only while the server accepts connections, or passes the check given with
--check. A connection that the server refuses goes to another replica. When interrupted, the command
withdraws the server and gives open connections a few seconds.

To expose a server permanently, use the daemon's setting expose.`,
		Example: `  tapestry expose weather 8080 --check http://127.0.0.1:8080/healthz
  tapestry expose db 5432 --allow PEER_ID`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			spec := tunnel.ExposeSpec{Name: args[0], Backend: tunnel.ExpandAddress(args[1])}
			err := setOptions(options, spec.Set)
			if err == nil && spec.CheckCA != "" { // The daemon has another working directory.
				spec.CheckCA, err = filepath.Abs(spec.CheckCA)
			}
			if err := cmp.Or(err, spec.Validate()); err != nil {
				return config.Usage(err)
			}
			client, err := c.client(cmd, 0)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM)
			defer stop()
			active, err := c.keepRunning(ctx, func(emit func(tunnel.Event)) error { return client.Expose(ctx, spec, emit) })
			if err == nil && active { // Wait for the drain, so that the caller can then stop the server.
				_, err = client.Unexpose(context.WithoutCancel(ctx), control.UnexposeRequest{Name: spec.Name, Backend: spec.Backend})
			}
			return err
		},
	}
	cmd.Flags().AddFlagSet(options)
	return cmd
}

func (c *cli) connect() *cobra.Command {
	var stdio bool
	options := pflag.NewFlagSet("connect", pflag.ContinueOnError)
	options.StringArray("peer", nil, "use only the replica with this peer ID or node ID; repeatable (default: the daemon's other pins for NAME, or any)")
	options.String("prefer", "", "prefer replicas in this zone, even if others are nearer")
	options.String("local-only", "", "use only replicas in this zone")
	options.String("affinity", "", "client keeps all connections of this host on one replica; none spreads them (default: none)")
	options.Duration("grace", 0, "how long connections wait for an unreachable replica (default: 5m, or seconds if another replica is available)")
	cmd := &cobra.Command{
		Use:   "connect NAME {[HOST:]PORT | --stdio}",
		Short: "Make a service reachable at a local port",
		Long: `Listen at HOST:PORT until interrupted, and forward each connection to a nearby replica of the
service NAME. Connections are spread among replicas that are about equally near, and avoid those
that fail. HOST is 127.0.0.1 by default.

With --stdio, forward one connection from standard input and output instead. Options that are not
given are then taken from the daemon's ports and proxy_names for NAME.

Any member of the overlay can publish any name. Unless you trust them all, list the peer IDs of the
genuine replicas with --peer. "tapestry id" prints the peer ID on a replica's host.

To keep the port open permanently, use the daemon's setting connect.`,
		Example: `  tapestry connect weather 9000 &
  curl http://127.0.0.1:9000/
  ssh -o ProxyCommand='tapestry connect %h --stdio' build-server`,
		Args: func(_ *cobra.Command, args []string) error {
			want := 2
			if stdio {
				want = 1
			}
			if len(args) != want {
				return errors.New("want a name, and either a port or --stdio")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			spec := tunnel.ConnectSpec{Name: args[0]}
			err := setOptions(options, func(key, value string) (err error) {
				if key == "peer" {
					value, err = c.toPeerID(cmd, value)
				}
				return cmp.Or(err, spec.Set(key, value))
			})
			if err == nil && !stdio {
				spec.Listen = tunnel.ExpandAddress(args[1])
				err = spec.Validate()
			}
			if err != nil {
				return config.Usage(err)
			}
			client, err := c.client(cmd, 0)
			if err != nil {
				return err
			}
			if stdio {
				return pipeStdio(cmd.Context(), client, spec)
			}
			_, err = c.keepRunning(cmd.Context(), func(emit func(tunnel.Event)) error { return client.Connect(cmd.Context(), spec, emit) })
			return err
		},
	}
	cmd.Flags().AddFlagSet(options)
	cmd.Flags().BoolVar(&stdio, "stdio", false, "forward standard input and output, as for ssh's ProxyCommand")
	return cmd
}

// setOptions calls set for each value of the flags that the user has given.
func setOptions(flags *pflag.FlagSet, set func(key, value string) error) (err error) {
	flags.VisitAll(func(f *pflag.Flag) {
		if list, ok := f.Value.(pflag.SliceValue); ok {
			for _, value := range list.GetSlice() {
				err = cmp.Or(err, set(f.Name, value))
			}
		} else if f.Changed {
			err = cmp.Or(err, set(f.Name, f.Value.String()))
		}
	})
	return err
}

// pipeStdio connects standard input and output to a replica until both directions have ended. It
// does not wait for input from a terminal after the server has finished.
func pipeStdio(ctx context.Context, client *control.Client, spec tunnel.ConnectSpec) error {
	pipe, err := client.OpenPipe(ctx, spec)
	if err != nil {
		return err
	}
	defer pipe.Close()
	sent := make(chan error, 1)
	go func() {
		_, err := io.Copy(pipe, os.Stdin)
		_ = pipe.CloseWrite() // A failure shows in the other direction.
		sent <- err
	}()
	ended := make(chan error, 1)
	go func() {
		_, err := io.Copy(os.Stdout, pipe)
		if err == nil && !term.IsTerminal(int(os.Stdin.Fd())) {
			err = cmp.Or(closeStdout(), <-sent)
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// closeStdout makes the reader of standard output see an EOF, even if standard input is the same
// socket.
func closeStdout() error {
	_ = syscall.Shutdown(syscall.Stdout, syscall.SHUT_WR) // It fails for other kinds of file.
	return os.Stdout.Close()
}

// reconnectInterval is how often expose and connect try to reach a daemon that has stopped.
const reconnectInterval = time.Second

// keepRunning runs an operation of the daemon until ctx is done, and prints its events. Once it has
// started, it is repeated after any error, so that it outlasts a restart of the daemon. active
// reports whether it was running in the end.
func (c *cli) keepRunning(ctx context.Context, run func(emit func(tunnel.Event)) error) (active bool, err error) {
	for started, last := false, ""; ; {
		active = false
		err = run(func(e tunnel.Event) {
			started, active, last = true, true, ""
			c.printEvent(e)
		})
		if err == nil || !started {
			return active, err
		}
		if err.Error() != last {
			last = err.Error()
			c.printEvent(tunnel.Event{Warning: true, Text: last + "; retrying"})
		}
		if !job.Sleep(ctx, reconnectInterval) {
			return false, nil
		}
	}
}

// printEvent prints a change of a service. A closed output does not stop the service.
func (c *cli) printEvent(e tunnel.Event) {
	e.Text = c.annotate(e.Text)
	if e.Warning && !c.JSON {
		c.warn(e.Text)
	} else {
		_ = c.Print(e, func(w io.Writer) { fmt.Fprintln(w, e.Text) })
	}
}

func (c *cli) services() *cobra.Command {
	return &cobra.Command{
		Use:   "services [NAME...]",
		Short: "List services, their replicas and round-trip times",
		Long: `List about 16 of the nearest replicas of the named services, or of all services in the overlay. A
replica is active if this host's connections would go to it, and standby if nearer ones are available.
One that this host avoids is listed with the reason.`,
		RunE: c.withClient(servicesTimeout, func(cmd *cobra.Command, client *control.Client, args []string) error {
			a, err := client.Services(cmd.Context(), control.ServicesRequest{Names: args})
			if err != nil {
				return err
			}
			c.fillHosts(serviceHosts(a.Services))
			if err := missingParts(tapestry.NodeList{Missing: a.Missing}); err != nil {
				c.warn("the list may be incomplete: " + err.Error())
			} else if a.Doubt != "" {
				c.warn("the list may be incomplete: " + a.Doubt)
			}
			return c.Print(a, func(w io.Writer) { serviceTable(w, a.Services) })
		}),
	}
}

func serviceTable(w io.Writer, services []control.Service) {
	if len(services) == 0 {
		fmt.Fprintln(w, "no services")
		return
	}
	termui.Row(w, "SERVICE", "PEER", "ZONE", "RTT", "WEIGHT", "HOST", "STATE")
	for _, s := range services {
		for _, reason := range s.Down {
			termui.Row(w, s.Name, "-", "-", "-", "-", "-", "down on this host: "+reason)
		}
		if len(s.Replicas)+len(s.Down) == 0 {
			termui.Row(w, s.Name, "-", "-", "-", "-", "-", cmp.Or(s.Error, "no replicas"))
		}
		for _, r := range s.Replicas {
			rtt := "-"
			if r.RTTMs > 0 {
				rtt = termui.Millis(r.RTTMs)
			}
			state := r.State
			if r.Reason != "" {
				state += ": " + r.Reason
			}
			termui.Row(w, s.Name, r.Peer, cmp.Or(r.Zone, "-"), rtt, strconv.Itoa(r.Weight), cmp.Or(r.Host, "-"), state)
		}
	}
}
