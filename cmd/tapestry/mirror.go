package main

import (
	"errors"
	"io"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/pullers"
)

// defaultRegistries are the registries that Podman is configured for unless --registry is given.
var defaultRegistries = []string{"docker.io", "ghcr.io", "quay.io", "registry.k8s.io"}

func (c *cli) mirror() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Configure containerd, Podman or Docker to use the local mirror",
		Long: `Configure a container runtime to pull images through this host's mirror (see "tapestry daemon
--mirror"). If the mirror is not running, the runtime falls back to the registry.`,
		Example: `  sudo tapestry mirror install containerd
  sudo tapestry mirror uninstall containerd`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cmdline.Usage(errors.New("want install or uninstall"))
		},
	}
	var at, root string
	flags := cmd.PersistentFlags()
	flags.StringVar(&at, "at", "127.0.0.1:5050", "host:port of the mirror")
	flags.StringVar(&root, "root", "/", "root of the file system that holds the runtime's configuration")
	var registries []string
	install := &cobra.Command{
		Use:   "install containerd|podman|docker",
		Short: "Add the mirror to a container runtime's configuration",
		Args:  cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			p, err := pullers.Find(args[0])
			if err != nil {
				return cmdline.Usage(err)
			}
			path, err := p.Install(root, at, registries)
			if errors.Is(err, pullers.ErrRegistryName) {
				return cmdline.Usage(err)
			}
			if err != nil {
				return err
			}
			return c.printChange(path, p.Next)
		},
	}
	install.Flags().StringArrayVar(&registries, "registry", defaultRegistries, "registry that Podman pulls through the mirror; repeatable")
	cmd.AddCommand(install, &cobra.Command{
		Use:   "uninstall containerd|podman|docker",
		Short: "Remove the mirror from a container runtime's configuration",
		Args:  cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			p, err := pullers.Find(args[0])
			if err != nil {
				return cmdline.Usage(err)
			}
			path, err := p.Uninstall(root, at)
			if err != nil {
				return err
			}
			return c.printChange(path, p.Next)
		},
	})
	return cmd
}

// printChange prints the file that was changed and the command to run next.
func (c *cli) printChange(path, next string) error {
	about := struct {
		Changed string `json:"changed"` // empty if no file was changed
		Next    string `json:"next,omitempty"`
	}{path, next}
	if path == "" {
		about.Next = ""
	}
	return c.Print(about, func(w io.Writer) {
		if path == "" {
			termui.Row(w, "nothing to change")
			return
		}
		termui.Row(w, "changed", path)
		if next != "" {
			termui.Row(w, "now run", next)
		}
	})
}
