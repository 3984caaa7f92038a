package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/daemon"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) daemon() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "daemon",
		Short: "Run an overlay node",
		Long: `Run a node and join the overlay through the bootstrap peers given with --seed, retrying until
one responds. Without seeds, the daemon rejoins through the neighbors saved by its last run, or
starts a new overlay if there are none.

After joining, the daemon prints its IDs and addresses and republishes the objects that it
published before the restart.

SIGTERM and SIGINT start a graceful shutdown: the daemon notifies its neighbors and hands over
the pointers that it stores. A second signal exits immediately. SIGHUP reloads the
configuration.

Flags override environment variables, which override the YAML config file. For example,
--max-links, TAPESTRY_MAX_LINKS and max_links are the same setting.`,
		Example: `  # Start a new overlay
  tapestry daemon

  # Join an existing overlay
  tapestry daemon --seed /ip4/192.0.2.7/udp/4160/quic-v1/p2p/12D3KooW…`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := c.loadConfig(cmd)
			if err != nil {
				return err
			}
			if err := cfg.CheckSeedFile(); err != nil {
				return cmdline.Usage(err)
			}
			return c.serve(cmd, cfg)
		},
	}
	flags := cmd.Flags()
	flags.String("network", "", "name of the overlay (default: default)")
	flags.StringArray("listen", nil, "multiaddr to listen on; repeatable (default: port 4160 on all interfaces, QUIC and TCP; TCP only with --swarm-key-file)")
	flags.StringArray("announce", nil, "address to advertise to other nodes, as HOST:PORT or a multiaddr, for example behind port forwarding; repeatable (default: the host's addresses)")
	flags.StringArray("seed", nil, "bootstrap peer: a multiaddr with a peer ID, a /dnsaddr, or the http://HOST:PORT of a daemon that runs with --http; repeatable (default: none)")
	flags.String("seed-file", "", "file with one bootstrap peer per line; reread whenever the daemon has to rejoin")
	flags.String("allow-file", "", "file with the peer IDs of all nodes of a private overlay, one per line; reread by tapestry reload (default: any node may join)")
	flags.StringArray("operator", nil, "ID of a trusted operator; the daemon accepts only nodes with a certificate from one (see tapestry admit); repeatable (default: no certificates required)")
	flags.String("certificate-file", "", "file with this node's certificate, required by daemons that run with --operator; reread by tapestry reload (default: none)")
	flags.String("revoked-file", "", "file of revoked certificates, one serial number or peer ID per line; reread by tapestry reload (default: none)")
	flags.String("swarm-key-file", "", "file with the pre-shared key of a private network, in IPFS format; TCP only (default: none)")
	flags.String("mode", "", "server (routes for other nodes), client (for unreachable or short-lived daemons) or auto (client while unreachable) (default: auto)")
	flags.String("zone", "", "location of this node, for example eu/frankfurt/rack7")
	flags.StringArray("attribute", nil, "NAME=VALUE attribute to advertise, shown by tapestry nodes; repeatable (default: only version, zone and mode)")
	flags.Int("max-links", 0, "maximum number of links to other nodes (default: 160)")
	flags.Int("max-pointers", 0, "maximum number of pointers (object location records) stored for other nodes (default: 500000)")
	flags.Int("max-server-pointers", 0, "maximum number of pointers stored for any one node (default: 100000)")
	flags.Int("max-pointer-bytes", 0, "maximum total size of the pointers stored for other nodes, in bytes (default: 256 MiB)")
	flags.String("http", "", "host:port for the HTTP API: Delegated Routing V1 and objects (default: disabled)")
	flags.String("http-token-file", "", "file with the bearer token that HTTP clients need to publish (default: publishing over HTTP is disabled)")
	flags.Int("http-guests", 0, "maximum number of objects published for delegated providers such as Kubo, which sign their requests but are not nodes (default: 0)")
	flags.Float64("http-rate", 0, "maximum requests per second per HTTP client; 0 means unlimited (default: 100)")
	flags.Int("http-connections", 0, "maximum total number of HTTP connections (default: 1024)")
	flags.Int("http-client-connections", 0, "maximum connections per HTTP client; use 0 (unlimited) behind a proxy (default: 256)")
	flags.Int("http-requests", 0, "maximum number of concurrent HTTP requests (default: 512)")
	flags.String("health", "", "host:port for /livez, /readyz and /metrics (default: disabled)")
	flags.String("ipfs", "", "IPFS node (Kubo) whose content to publish: the URL of its RPC API, such as http://127.0.0.1:5001, or the path of its repository (default: none)")
	flags.String("ipfs-publish", "", "IPFS content to publish: all, pinned or roots, as in Kubo's Provide.Strategy (default: all)")
	flags.String("ipfs-auth-file", "", "file with the secret for the IPFS node's RPC API, as in Kubo's API.Authorizations (default: none)")
	flags.String("mirror", "", "host:port at which to serve container images and models to local clients, from the cache, nearby nodes or the origin (default: disabled)")
	flags.Int("mirror-max-bytes", 0, "maximum size of the mirror's cache, in bytes (default: 20 GiB)")
	flags.StringArray("mirror-origin", nil, "registry or hub that the mirror may contact, such as docker.io or *.example.org; repeatable (default: all)")
	flags.StringArray("mirror-share", nil, "additional directory of files named by their SHA-256 for the mirror to serve, such as containerd's blobs/sha256; repeatable (default: none)")
	flags.String("mirror-hub", "", "URL of the model hub (default: https://huggingface.co)")
	flags.String("admin", "", "loopback host:port for metrics, health checks and profiles (default: disabled)")
	flags.Duration("join-timeout", 0, "exit if the daemon has not joined within this time (default: retry forever)")
	flags.Duration("leave-delay", 0, "time to keep serving HTTP after SIGTERM while /readyz returns 503 (default: 5s; 0 if --http is unset or on loopback)")
	flags.Duration("leave-timeout", 0, "timeout for leaving the overlay gracefully (default: 10s)")
	flags.String("log-level", "", "log level: debug, info, warn or error (default: info)")
	return cmd
}

// serve runs a daemon until it receives a stop signal or the command's context is canceled.
func (c *cli) serve(cmd *cobra.Command, cfg config.Config) error {
	log := c.logger(cfg)
	signal.Ignore(syscall.SIGPIPE) // keep running if the reader of stdout exits
	slog.SetLogLoggerLevel(slog.LevelWarn)
	slog.SetDefault(log) // also capture the logs of libraries
	ctx, stop := untilSignal(cmd.Context(), log)
	defer stop()
	manageMemory(ctx, log)
	notify := func(state string) { c.notify(log, state) }
	d, err := daemon.Start(cfg, daemon.Options{
		Version: buildVersion(), Log: log, Show: c.printMessage,
		Settings: func() (config.Config, error) { return c.loadConfig(cmd) },
		Trying:   func(why error) { notify(statusText("not joined yet, retrying: " + why.Error())) },
	})
	if err != nil {
		return err
	}
	defer onHangup(d.Reread, log)()
	defer func() {
		if err := d.Close(); err != nil {
			log.Warn("close", "error", err)
		}
	}()
	joined := extendStartup(cfg.JoinTimeout, notify)
	err = d.Join(ctx)
	joined()
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return joinError{err}
	}
	if err := c.printReady(d, cfg); err != nil {
		log.Warn("cannot write to standard output", "error", err)
	}
	notify(systemd.SdNotifyReady)
	notify(statusText("member of the overlay " + cfg.Network))
	<-ctx.Done()
	notify(systemd.SdNotifyStopping)
	notify(extendTimeout(cfg.Delay() + cfg.LeaveTimeout))
	if err := d.Leave(); err != nil {
		log.Warn("leave", "error", err)
	}
	return nil
}

const (
	// maxStartWait is how long systemd waits for a daemon without JoinTimeout to join. After that the
	// daemon reports the service as started, so that a host without a network still boots. The status
	// text shows that the daemon is still retrying.
	maxStartWait = time.Minute
	// notifyMargin is added to every timeout extension requested from systemd, so that the daemon can
	// report its own result before systemd gives up.
	notifyMargin = 30 * time.Second
)

// extendTimeout returns the sd_notify message that extends systemd's start or stop timeout.
func extendTimeout(by time.Duration) string {
	return fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (by + notifyMargin).Microseconds())
}

// extendStartup makes systemd wait while the daemon joins. The caller calls done when the join has
// finished.
func extendStartup(joinTimeout time.Duration, notify func(string)) (done func()) {
	if joinTimeout > 0 {
		notify(extendTimeout(joinTimeout))
		return func() {}
	}
	notify(extendTimeout(maxStartWait))
	timer := time.AfterFunc(maxStartWait, func() { notify(systemd.SdNotifyReady) })
	return func() { timer.Stop() }
}

// statusText returns the sd_notify message that sets the service's status. Newlines become
// semicolons, because the status must be a single line.
func statusText(text string) string { return "STATUS=" + strings.ReplaceAll(text, "\n", "; ") }

// onHangup calls reload on each SIGHUP until stop is called.
func onHangup(reload func() (later []string, err error), log *slog.Logger) (stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	go func() {
		for range signals {
			if later, err := reload(); err != nil {
				log.Error("configuration reload failed", "error", err)
			} else {
				log.Warn("configuration reloaded", "restart_for", later)
			}
		}
	}()
	return func() {
		signal.Stop(signals)
		close(signals)
	}
}

// notify sends an sd_notify message. It does nothing if the daemon does not run under systemd.
func (c *cli) notify(log *slog.Logger, state string) {
	if _, err := systemd.SdNotify(false, state); err != nil {
		log.Warn("cannot notify systemd", "error", err)
	}
}

// untilSignal returns a child of ctx that is canceled by SIGINT or SIGTERM. A second signal exits
// the process immediately.
func untilSignal(ctx context.Context, log *slog.Logger) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		first := true
		for s := range signals {
			if !first {
				os.Exit(int(exitError))
			}
			first = false
			log.Info("leaving", "signal", s.String())
			cancel()
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		close(signals)
		cancel()
	}
}

func (c *cli) logger(cfg config.Config) *slog.Logger {
	options := &slog.HandlerOptions{Level: cfg.Level()}
	if c.JSON {
		return slog.New(slog.NewJSONHandler(c.Err, options))
	}
	return slog.New(slog.NewTextHandler(c.Err, options))
}

// printReady prints the daemon's IDs and addresses once it has joined.
func (c *cli) printReady(d *daemon.Daemon, cfg config.Config) error {
	about := struct {
		Event  string      `json:"event"`
		ID     tapestry.ID `json:"id"`
		Peer   string      `json:"peer"`
		Addrs  []string    `json:"addrs"`
		Socket string      `json:"socket"`
		HTTP   string      `json:"http,omitempty"`
		Health string      `json:"health,omitempty"`
		Admin  string      `json:"admin,omitempty"`
		Mirror string      `json:"mirror,omitempty"`
	}{"ready", d.ID(), d.Peer().String(), d.Addrs(), cfg.ControlSocket(), d.HTTP(), d.Health(), d.Admin(), d.Mirror()}
	return c.Print(about, func(w io.Writer) {
		termui.Row(w, "node", about.ID)
		termui.Row(w, "peer", about.Peer)
		termui.Row(w, "address", termui.Lines(about.Addrs))
		if about.HTTP != "" {
			termui.Row(w, "http", about.HTTP)
		}
		if about.Health != "" {
			termui.Row(w, "health", about.Health)
		}
		if about.Admin != "" {
			termui.Row(w, "admin", about.Admin)
		}
		if about.Mirror != "" {
			termui.Row(w, "mirror", about.Mirror)
		}
		termui.Row(w, "ready")
	})
}

// printMessage prints a message received from another node.
func (c *cli) printMessage(m tapestry.Message) {
	about := struct {
		Event         string        `json:"event"`
		From          tapestry.ID   `json:"from"`
		Authenticated bool          `json:"authenticated"`
		GUID          tapestry.GUID `json:"guid"`
		Message       string        `json:"message"`
	}{"message", m.From, m.Authenticated, m.GUID, string(m.Payload)}
	c.printMu.Lock()
	defer c.printMu.Unlock()
	// Ignore the error: the daemon keeps running even if stdout is closed.
	_ = c.Print(about, func(w io.Writer) { fmt.Fprintf(w, "message from %s: %q\n", about.From, about.Message) })
}
