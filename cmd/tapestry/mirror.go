package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/containers"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// defaultRegistries are the registries that Podman is configured for unless --registry is given.
var defaultRegistries = []string{"docker.io", "ghcr.io", "quay.io", "registry.k8s.io"}

const defaultMirrorAddress = "127.0.0.1:5050"

// reinstallInterval is the time between the installations of "mirror install --watch".
const reinstallInterval = 10 * time.Second

func (c *cli) mirror() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Manage the local mirror of images, models and packages",
		Long: `Manage this host's mirror (see "tapestry daemon --mirror"), and configure container runtimes to use it.
The mirror is also a package cache for apt, pip, npm and others; see docs/guides/packages.md.`,
		Example: `  sudo tapestry mirror install containerd
  sudo tapestry mirror uninstall containerd`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return config.Usagef("want a subcommand, such as install")
		},
	}
	// These may precede install and uninstall, which parse them.
	cmd.Flags().String("at", defaultMirrorAddress, "for install and uninstall: host:port of the mirror")
	cmd.Flags().String("root", "/", "for install and uninstall: root of the file system that holds the runtime's configuration")
	cmd.AddCommand(c.mirrorInstall(), c.mirrorUninstall())
	cmd.AddCommand(c.mirrorList(), c.mirrorRemove(), c.mirrorVerify(), c.mirrorPull(), c.mirrorUnpin())
	return cmd
}

// runtimeFlags adds the flags that select a runtime's configuration.
func runtimeFlags(cmd *cobra.Command, o *containers.Options) {
	flags := cmd.Flags()
	flags.StringVar(&o.Root, "root", "/", "root of the file system that holds the container runtime's configuration")
	flags.StringArrayVar(&o.HostsDirs, "hosts-dir", nil, "containerd's hosts directory, instead of config_path in config.toml; repeatable")
	flags.StringVar(&o.ContainerdConfig, "containerd-config", "", "path of containerd's config.toml (default: that of the running containerd)")
	flags.StringVar(&o.ContainerdVersion, "containerd-version", "", "version of containerd, such as 2.1 (default: that of the installed containerd)")
}

// runtimeCommand returns a command that edits the configuration of the runtime in its argument.
func runtimeCommand(verb string, o *containers.Options, run func(context.Context, containers.Puller) error) *cobra.Command {
	cmd := &cobra.Command{
		Use:  verb + " containerd|podman|docker|k3s|rke2",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Mirror = addrs.LoopbackIfPort(o.Mirror)
			p, err := containers.Find(args[0])
			if err != nil {
				return config.Usage(err)
			}
			for _, name := range []string{"hosts-dir", "containerd-config", "containerd-version", "force"} {
				if cmd.Flags().Changed(name) && p.Name != "containerd" {
					return config.Usagef("--%s applies only to containerd", name)
				}
			}
			err = run(cmd.Context(), p)
			switch {
			case errors.Is(err, containers.ErrAddress), errors.Is(err, containers.ErrRegistryName), errors.Is(err, containers.ErrVersion),
				errors.Is(err, containers.ErrUpstream):
				return config.Usage(err)
			case errors.Is(err, os.ErrPermission) && os.Geteuid() > 0:
				return fmt.Errorf("%w: run this command with sudo", err)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&o.Mirror, "at", defaultMirrorAddress, "host:port of the mirror")
	runtimeFlags(cmd, o)
	return cmd
}

func (c *cli) mirrorInstall() *cobra.Command {
	var o containers.Options
	var watch bool
	cmd := runtimeCommand("install", &o, func(ctx context.Context, p containers.Puller) error {
		if watch {
			return c.watchInstall(ctx, p, o)
		}
		return c.install(p, o, false)
	})
	cmd.Short = "Add the mirror to a container runtime's configuration"
	cmd.Long = `Put the mirror first in a container runtime's configuration, and list the registries that bypass
it. Existing settings are kept, and a backup is made. While the mirror is not running, the
runtime falls back to the registry. A registry that the runtime pulls through another server, such
as a company's cache, is mirrored only if --upstream says that the mirror uses that server too.

The exit code is 1 if the runtime will not use the mirror; the message says what to change.`
	flags := cmd.Flags()
	flags.StringArrayVar(&o.Registries, "registry", defaultRegistries, "registry that Podman pulls through the mirror; repeatable")
	flags.StringToStringVar(&o.Upstreams, "upstream", nil, "`REGISTRY=URL` of an upstream in the daemon's mirror_registries; repeatable")
	flags.BoolVar(&o.Force, "force", false, "also mirror the registries that containerd replaces with another server")
	flags.BoolVar(&watch, "watch", false, "keep running, install again every 10s, and uninstall on SIGTERM or SIGINT")
	return cmd
}

func (c *cli) mirrorUninstall() *cobra.Command {
	var o containers.Options
	var cmd *cobra.Command
	cmd = runtimeCommand("uninstall", &o, func(_ context.Context, p containers.Puller) error {
		if !cmd.Flags().Changed("root") {
			o = atSavedLocation(p, o)
		}
		return c.uninstall(p, o)
	})
	cmd.Short = "Remove the mirror from a container runtime's configuration"
	cmd.Long = `Restore a container runtime's configuration from the backup that "install" made. In a file that
was edited since, only the mirror's entries are removed.`
	return cmd
}

// install adds the mirror. A watching process uninstalls it again, often in a container without a
// writable home, so it does not report that it cannot save the location.
func (c *cli) install(p containers.Puller, o containers.Options, isWatching bool) error {
	r, err := p.Apply(o)
	if err != nil {
		return err
	}
	if err := saveLocation(p, o); err != nil && !isWatching {
		r.Notes = append(r.Notes, fmt.Sprintf("repeat --root, --hosts-dir and --containerd-config for uninstall, status and doctor, because they cannot be saved: %v", err))
	}
	if err := c.printReport(r, p.Next); err != nil || r.Problem == nil {
		return err
	}
	return r.Problem
}

func (c *cli) uninstall(p containers.Puller, o containers.Options) error {
	r, err := p.Revert(o)
	if err != nil {
		return err
	}
	forgetLocation(p, o)
	if other := savedLocation(p); !other.isDefault() {
		r.Notes = append(r.Notes, "the mirror has also been installed with"+other.flags()+"; repeat that to uninstall it there")
	}
	return c.printReport(r, p.Next)
}

// watchInstall keeps the mirror installed until a signal arrives, and then uninstalls it. Only a
// failure of the first installation ends it early.
func (c *cli) watchInstall(ctx context.Context, p containers.Puller, o containers.Options) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := c.install(p, o, true); err != nil {
		_, revertErr := p.Revert(o) // no later run might do it
		return errors.Join(err, revertErr)
	}
	var lastFailure string
	for tick := time.Tick(reinstallInterval); ; {
		select {
		case <-ctx.Done():
			return c.uninstall(p, o)
		case <-tick:
		}
		r, err := p.Apply(o)
		if err == nil && len(r.Changed) > 0 {
			err = c.printReport(r, p.Next)
		}
		if err == nil && r.Problem != nil {
			err = r.Problem
		}
		if failure := fmt.Sprint(err); failure != lastFailure {
			if lastFailure = failure; err != nil {
				fmt.Fprintln(c.Err, "tapestry:", failure)
			}
		}
	}
}

// printReport prints the changed files, the registries that bypass the mirror, and the command to
// run next.
func (c *cli) printReport(r containers.Report, next string) error {
	if len(r.Changed) == 0 && r.File == "" {
		next = ""
	}
	result := struct {
		Changed  string              `json:"changed"` // the principal file, even if it was up to date
		Files    []string            `json:"files,omitempty"`
		Bypassed []containers.Bypass `json:"bypassed,omitempty"`
		Notes    []string            `json:"notes,omitempty"`
		Next     string              `json:"next,omitempty"`
	}{cmp.Or(r.File, cmp.Or(r.Changed...)), r.Changed, r.Bypassed, r.Notes, next}
	return c.Print(result, func(w io.Writer) {
		if len(r.Changed) == 0 && r.Problem == nil {
			termui.Row(w, "nothing to change")
		}
		for _, file := range r.Changed {
			termui.Row(w, "changed", file)
		}
		for _, b := range r.Bypassed {
			termui.Row(w, "not mirrored", b)
		}
		for _, note := range r.Notes {
			termui.Row(w, "note", note)
		}
		if next != "" && len(r.Changed) > 0 {
			termui.Row(w, "now run", next)
		}
	})
}
