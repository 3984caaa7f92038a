package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/daemon"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/logtap"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

func (c *cli) daemon() *cobra.Command {
	cmd := &cobra.Command{
		Use:        "daemon",
		Short:      "Run an overlay node",
		SuggestFor: []string{"start", "up", "init", "serve", "run"},
		Long: `Run a node. The first start creates a private overlay, which other daemons join with the token from
"tapestry invite". Anyone can join an overlay only if its daemons run with --private=false.

The daemon joins through the token or the bootstrap peers given with --seed, retrying until one
responds. Without either, it rejoins through the neighbors saved by its last run.

A start that lacks a restriction of the last run, such as --operator or --allow-file, fails.
"tapestry reload --confirm-access" drops a restriction.

After joining, the daemon prints its IDs and addresses and republishes the objects that it
published before the restart.

"tapestry stop", SIGTERM and SIGINT start a graceful shutdown: the daemon notifies its neighbors
and hands over the pointers that it stores. A second signal exits immediately. SIGHUP reloads the
configuration, so on Unix the daemon keeps running when its terminal closes.

Flags override environment variables, which override the YAML config file. For example,
--max-links, TAPESTRY_MAX_LINKS and max_links are the same setting.`,
		Example: `  # Start a private overlay, and join it on another host
  tapestry daemon
  tapestry daemon --join TOKEN

  # Start an open overlay, and join it
  tapestry daemon --private=false
  tapestry daemon --private=false --seed 192.0.2.7`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && token.Redact(args[0]) != args[0] {
				return errors.New("a token needs a flag: tapestry daemon --join TOKEN")
			}
			return cobra.NoArgs(cmd, args)
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runDaemon(cmd) },
	}
	daemonFlags(cmd.Flags())
	return cmd
}

func (c *cli) runDaemon(cmd *cobra.Command) error {
	ctx, hangups := handleSignals(cmd.Context())
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if err := c.openOutput(); err != nil {
		return err
	}
	log := c.output.log
	defer c.output.tap.FollowLibraries(log)()
	slog.SetLogLoggerLevel(slog.LevelWarn)
	slog.SetDefault(log) // also capture the logs of libraries
	defer context.AfterFunc(ctx, func() { log.Info("leaving", "signal", context.Cause(ctx).Error()) })()
	err := c.serve(ctx, cmd, hangups, func() {
		if ctx.Err() == nil { // systemd would restart a service that exits before it is ready.
			c.notify(systemd.SdNotifyReady)
		}
		cancel(errors.New("tapestry stop"))
	})
	if errors.Is(err, errAbandoned) {
		return nil
	}
	return err
}

// serve runs a daemon until ctx is done, which stop brings about.
func (c *cli) serve(ctx context.Context, cmd *cobra.Command, hangups <-chan os.Signal, stop func()) error {
	load := func() (config.Config, error) {
		cfg, err := daemonConfig(cmd)
		if err != nil {
			cfg = config.SalvageAccess(configSources(cmd), cfg)
		}
		return cfg, err
	}
	cfg, err := interruptible(ctx, abandonTimeout, load)
	if err != nil {
		return err
	}
	if cmd.Name() == "join" && cfg.Join == "" && cfg.JoinFile == "" {
		return config.Usagef("missing token: run tapestry invite at a member")
	}
	log := c.output.log
	c.output.level.Set(cfg.Level())
	manageMemory(ctx, log)
	options := daemon.Options{
		Version: thisBuild().Version, Log: log, Level: &c.output.level, Show: c.printMessage, Settings: load, Conditions: c.output.conditions,
		Trying:    func(why error) { c.notify(statusText("not joined yet, retrying: " + why.Error())) },
		RecentLog: func() []control.LogEntry { return logEntries(c.output.tap.Recent()) },
		Stop:      stop,
	}
	d, err := interruptible(ctx, abandonTimeout, func() (*daemon.Daemon, error) { return daemon.Start(cfg, options) })
	if errors.Is(err, state.ErrLocked) {
		c.stateFlag = " --socket " + localpath.ShellWord(runningSocket(cfg)) // A config file may have selected it.
		return lockedError{err, lockHolder(ctx, cfg)}
	}
	if err != nil {
		return err
	}
	go reloadOn(ctx, hangups, d)
	limit := stopTimeout(cfg) + d.FlushTimeout
	_, err = interruptible(ctx, limit, func() (struct{}, error) { return struct{}{}, c.runUntilStopped(ctx, cmd, d, cfg) })
	if errors.Is(err, errAbandoned) {
		return fmt.Errorf("the shutdown has not finished within %v, probably because a disk does not respond; "+
			"what the daemon has acknowledged is saved", limit)
	}
	return err
}

// stopTimeout returns how long the process runs after a stop signal at most. Settings below the
// defaults do not shorten it, because a working disk may need the time.
func stopTimeout(cfg config.Config) time.Duration {
	const byDefault, closing = 22 * time.Second, 2 * time.Second
	return max(max(cfg.Delay(), cfg.LeaveTimeout)+cfg.LeaveTimeout+closing, byDefault)
}

// runUntilStopped joins, waits until ctx is done, and then leaves. It closes d.
func (c *cli) runUntilStopped(ctx context.Context, cmd *cobra.Command, d *daemon.Daemon, cfg config.Config) error {
	log := c.output.log
	defer func() {
		if err := d.Close(); err != nil {
			log.Warn("close", "error", err)
		}
	}()
	joined := extendStartup(cfg.JoinTimeout, c.notify)
	err := d.Join(ctx)
	joined()
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return joinError{err}
	}
	if err := c.printReady(cmd, d, cfg); err != nil {
		log.Warn("cannot write to standard output", "error", err)
	}
	c.notify(systemd.SdNotifyReady)
	c.notify(statusText("member of the overlay " + d.Network()))
	<-ctx.Done()
	c.notify(systemd.SdNotifyStopping)
	delay := cfg.Delay()
	if cfg.Mirror != "" {
		delay = max(delay, cfg.LeaveTimeout)
	}
	c.notify(extendTimeout(delay + cfg.LeaveTimeout))
	if err := d.Leave(); err != nil {
		log.Warn("leave", "error", err)
	}
	return nil
}

// routineLogs are the beginnings of warnings that the status need not repeat. It reports a failed
// join itself, and doctor checks the buffers.
var routineLogs = []string{"join", "some sources of seeds", "configuration reload", "UDP buffers are too small"}

func logEntries(recent []logtap.Entry) (all []control.LogEntry) {
	for _, e := range recent {
		if e.Error != "" {
			e.Message += ": " + e.Error
		}
		all = append(all, control.LogEntry{Text: token.Redact(e.Message), AgeS: time.Since(e.Last).Seconds(), Count: e.Count})
	}
	return all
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

// notify sends an sd_notify message. It does nothing if the daemon does not run under systemd.
func (c *cli) notify(state string) {
	if _, err := systemd.SdNotify(false, state); err != nil {
		c.output.log.Warn("cannot notify systemd", "error", err)
	}
}

// printReady prints the daemon's IDs and addresses once it has joined.
func (c *cli) printReady(cmd *cobra.Command, d *daemon.Daemon, cfg config.Config) error {
	about := struct {
		Event  string         `json:"event"`
		ID     tapestry.ID    `json:"id"`
		Peer   string         `json:"peer"`
		Addrs  []string       `json:"addrs"`
		Socket string         `json:"socket"`
		HTTP   string         `json:"http,omitempty"`
		Health string         `json:"health,omitempty"`
		Admin  string         `json:"admin,omitempty"`
		Mirror string         `json:"mirror,omitempty"`
		Access control.Access `json:"access"`
	}{"ready", d.ID(), d.Peer().String(), d.Addrs(), cfg.ControlSocket(), d.HTTP(), d.Health(), d.Admin(), d.Mirror(), d.Access()}
	return c.Print(about, func(w io.Writer) {
		termui.Row(w, "node", about.ID)
		termui.Row(w, "peer", about.Peer)
		termui.Row(w, "address", termui.Lines(about.Addrs))
		termui.OptionalRow(w, "http", about.HTTP)
		termui.OptionalRow(w, "health", about.Health)
		termui.OptionalRow(w, "admin", about.Admin)
		termui.OptionalRow(w, "mirror", about.Mirror)
		termui.OptionalRow(w, "access", about.Access.Text())
		switch {
		case slices.Contains(about.Access.By, "secret") || about.Access.SecretOptional:
			termui.Row(w, "invite", "tapestry invite"+stateFlag(cmd))
		case len(about.Access.By) == 0:
			termui.Row(w, "join", d.JoinCommand())
		}
		termui.Row(w, "ready")
	})
}

// stateFlag repeats the --state flag of cmd for another command, or returns "" if it was not given.
func stateFlag(cmd *cobra.Command) string {
	f := cmd.Flag("state")
	if !f.Changed {
		return ""
	}
	return " --state " + localpath.ShellWord(f.Value.String())
}

// localCommand matches advice to run a command with the daemon that gave it. Its group matches if
// the advice is for other hosts instead.
var localCommand = regexp.MustCompile(`\btapestry (?:doctor|explain|nodes|objects|reload|share|status|stop)\b( on )?`)

// withState adds the user's --state flag to the commands in advice, unless the output is JSON.
func (c *cli) withState(advice string) string {
	return localCommand.ReplaceAllStringFunc(advice, func(command string) string {
		if c.JSON || strings.HasSuffix(command, " on ") {
			return command
		}
		return command + c.stateFlag
	})
}

// withStateInFixes returns a copy of the conditions whose fixes have passed withState.
func (c *cli) withStateInFixes(all []tapestry.Condition) []tapestry.Condition {
	all = slices.Clone(all)
	for i := range all {
		all[i].Fix = c.withState(all[i].Fix)
	}
	return all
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
	from := m.From.String()
	if m.From.IsZero() {
		from = "an unverified sender"
	}
	// Ignore the error: the daemon keeps running even if stdout is closed.
	_ = c.Print(about, func(w io.Writer) { fmt.Fprintf(w, "message from %s: %q\n", from, about.Message) })
}
