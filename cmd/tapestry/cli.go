package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/chart"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// cli holds the state of one invocation of the command.
type cli struct {
	termui.UI

	socket      string          // of the daemon that the subcommand uses, if any
	namesClient *control.Client // see requestHosts

	timeout     time.Duration // --timeout; 0 selects the subcommand's default
	running     bool          // argument validation has passed and the subcommand has started
	commandPath string        // for example "tapestry locate"
	stateFlag   string        // see the function of that name
	configErr   error         // see loadConfig
	output      daemonOutput
}

// run executes the command line and returns the exit code.
func run(args []string) int {
	c := &cli{Out: os.Stdout, Err: os.Stderr}
	root := c.root()
	root.SetArgs(args)
	root.SetOut(c.Out)
	root.SetErr(c.Err)
	called, err := root.ExecuteContextC(context.Background())
	c.commandPath = called.CommandPath()
	if err != nil && !c.running {
		err = config.Usage(err)
	}
	c.output.flush()
	if err != nil {
		c.printError(err)
		c.output.flush()
	}
	return int(exitCode(err))
}

func (c *cli) root() *cobra.Command {
	var version bool
	root := &cobra.Command{
		Use:   "tapestry",
		Short: "Find the nearest copy of any object, without a central server",
		Long: `tapestry locates the nearest copy of a file or any other object. There is no central server:
the hosts that run "tapestry daemon" form a peer-to-peer overlay and look up each other's
objects through it.

Start a daemon on each host, publish files on some hosts and get them on the others. Most
commands connect to a local daemon: the one selected by --state, otherwise the current user's,
otherwise the systemd service. The commands daemon, join, demo, sim, id, admit, version, completion,
config check, mirror install and mirror uninstall do not need a running daemon.`,
		Example: `  tapestry demo
  tapestry daemon
  tapestry invite
  tapestry publish photos
  tapestry get 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c -o photo.jpg`,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if version {
				return c.printVersion()
			}
			return cmd.Help()
		},
	}
	root.Flags().BoolVar(&version, "version", false, "print the version")
	flags := root.PersistentFlags()
	flags.BoolVar(&c.JSON, "json", false, "print output as JSON")
	flags.DurationVar(&c.timeout, "timeout", 0, "timeout for overlay operations (default: depends on the command)")
	flags.String("config", "", "config file (default: config.yaml in the state directory)")
	flags.String("state", "", "state directory (default: tapestry in $XDG_DATA_HOME or ~/.local/share)")
	flags.String("socket", "", "control socket (default: control.sock in the state directory, otherwise the system service's socket)")
	root.AddCommand(
		c.daemon(), c.invite(), c.join(), c.remove(), c.publish(), c.share(), c.unpublish(), c.locate(), c.get(), c.route(), c.multicast(), c.nodes(), c.ask(), c.explain(), c.objects(),
		c.expose(), c.connect(), c.services(), c.ping(),
		stopCommand(c), c.drain(), c.config(), c.reload(), c.status(), c.doctor(), c.peers(), c.id(), c.admit(), c.mirror(), c.version(), c.demo(),
	)
	root.AddCommand(c.fullBuildCommands()...)
	root.AddCommand(chart.Command())
	groupCommands(root)
	cmdline.SuggestCommands(root)
	cmdline.ShowUsage(root)
	for _, sub := range root.Commands() {
		c.wrapTree(sub)
	}
	cmdline.LenientCommand(root)
	termui.WrapHelp(root)
	return root
}

// rejectEmpty makes cmd reject empty arguments and flag values. These usually come from an unset
// shell variable, and would otherwise select the current directory, the default value or all nodes.
func rejectEmpty(cmd *cobra.Command) {
	check := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if i := slices.Index(args, ""); i >= 0 {
			return fmt.Errorf("argument %d is empty (unset shell variable?)", i+1)
		}
		var empty error
		cmd.Flags().Visit(func(f *pflag.Flag) {
			values := []string{f.Value.String()}
			if list, ok := f.Value.(pflag.SliceValue); ok {
				values = list.GetSlice()
			}
			if slices.Contains(values, "") {
				empty = fmt.Errorf("--%s is empty (unset shell variable?); omit the flag to use the default", f.Name)
			}
		})
		if empty != nil || check == nil {
			return empty
		}
		return check(cmd, args)
	}
}

// wrapTree applies rejectEmpty and wrapRun to cmd and all its subcommands.
func (c *cli) wrapTree(cmd *cobra.Command) {
	rejectEmpty(cmd)
	if cmd.RunE != nil {
		cmd.RunE = c.wrapRun(cmd.RunE)
	}
	for _, sub := range cmd.Commands() {
		c.wrapTree(sub)
	}
}

// wrapRun wraps a subcommand's RunE. The wrapper records that argument validation has passed, so
// that later errors are not reported as usage errors, and cancels the context on SIGINT.
func (c *cli) wrapRun(do func(*cobra.Command, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c.running = true
		c.stateFlag = stateFlag(cmd)
		background := signal.Ignored(os.Interrupt)
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt)
		defer stop()
		context.AfterFunc(ctx, func() { // let a second signal kill a command that ignores the first
			stop()
			if background {
				exitAtInterrupt()
			}
		})
		cmd.SetContext(ctx)
		return do(cmd, args)
	}
}

// exitAtInterrupt exits the process at the next SIGINT. Shell scripts start background jobs with
// SIGINT ignored, so restoring the original disposition would not kill the process.
func exitAtInterrupt() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt)
	go func() {
		<-signals
		os.Exit(int(exitError))
	}()
}

// configSources returns the environment, and the flags of cmd that are settings.
func configSources(cmd *cobra.Command) config.Sources {
	set := map[string]any{}
	known := append(config.Keys(), "config")
	cmd.Flags().Visit(func(f *pflag.Flag) {
		key := strings.ReplaceAll(f.Name, "-", "_")
		if !slices.Contains(known, key) {
			return
		}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			set[key] = list.GetSlice()
		} else {
			set[key] = f.Value.String()
		}
	})
	return config.Sources{Environ: os.Environ(), Home: config.HomeDir(), Flags: set}
}

// client returns a client for the daemon's control API. timeout applies to each request unless
// --timeout overrides it.
func (c *cli) client(cmd *cobra.Command, timeout time.Duration) (*control.Client, error) {
	cfg, err := c.loadConfig(cmd)
	if err != nil {
		return nil, err
	}
	if c.timeout != 0 {
		timeout = c.timeout
	}
	c.socket = selectSocket(cfg, defaultState(), serviceState)
	if c.configErr != nil && noDaemonAt(c.socket) { // The error is the likely cause.
		return nil, c.configErr
	}
	return control.NewClient(c.socket, timeout), nil
}

// withClient returns a RunE that passes run the result of c.client.
func (c *cli) withClient(timeout time.Duration, run func(*cobra.Command, *control.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		client, err := c.client(cmd, timeout)
		if err != nil {
			return err
		}
		return run(cmd, client, args)
	}
}

// warn prints a warning, whose text may come from other nodes.
func (c *cli) warn(text string) { fmt.Fprintln(c.Err, "warning:", termui.Escape(text)) }

// defaultState returns the state directory that applies without a setting, or "" if there is none.
func defaultState() string {
	return config.Sources{Environ: os.Environ(), Home: config.HomeDir()}.DefaultState()
}

// appFlag adds the --app flag to cmd.
func appFlag(cmd *cobra.Command, app *string) {
	cmd.Flags().StringVar(app, "app", "content", "application ID of the object or message")
}
