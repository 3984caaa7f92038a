package main

import (
	"errors"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/daemon"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) config() *cobra.Command {
	check := &cobra.Command{
		Use:        "check",
		Short:      "Check the settings and their files",
		SuggestFor: []string{"validate", "test"},
		Long: `Run the checks of a start or reload, with the exit code of a start. Use the daemon's flags,
environment and user. The daemon may be running, and nothing is written.`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return errors.New("a file needs a flag: tapestry config check --config FILE")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return c.checkConfig(cmd) },
	}
	daemonFlags(check.Flags())
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Check the daemon's configuration",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(check)
	return cmd
}

func (c *cli) checkConfig(cmd *cobra.Command) error {
	cfg, err := daemonConfig(cmd)
	if err != nil {
		return err
	}
	warnings, err := daemon.Check(cmd.Context(), cfg, runningSocket(cfg))
	if err != nil {
		return err
	}
	result := struct {
		Valid    bool                 `json:"valid"`
		File     string               `json:"file,omitempty"`
		Warnings []tapestry.Condition `json:"warnings"`
	}{true, cfg.File, append([]tapestry.Condition{}, warnings...)}
	verdict := cfg.File
	if _, err := os.Stat(cfg.File); err != nil {
		result.File, verdict = "", "without a config file: there is no "+cfg.File
	}
	return c.Print(result, func(w io.Writer) {
		termui.Row(w, "valid", verdict)
		for _, warning := range c.withStateInFixes(warnings) {
			termui.Row(w, "warning", warning.Text)
			termui.Row(w, "", "fix: "+warning.Fix)
		}
	})
}

// runningSocket returns the socket of the running daemon that cfg is for, or "". The setting
// socket may be newer than that daemon.
func runningSocket(cfg config.Config) string {
	for _, socket := range []string{config.Config{State: cfg.State}.ControlSocket(), selectSocket(cfg, defaultState(), serviceState)} {
		info, err := os.Stat(socket)
		mayBeSocket := os.IsPermission(err) || (err == nil && info.Mode().Type() == os.ModeSocket)
		if mayBeSocket && !noDaemonAt(socket) {
			return socket
		}
	}
	return ""
}
