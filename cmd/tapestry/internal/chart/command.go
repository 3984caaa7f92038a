package chart

import (
	"context"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
)

// waitTimeout is shorter than the deadline of the chart's cleanup Job, so that the Job's log says
// what it was waiting for.
const waitTimeout = 100 * time.Second

// Command returns the hidden command "chart". Its subcommands change together with the chart, and
// are not a stable interface.
func Command() *cobra.Command {
	var uid, gid int
	prepare := &cobra.Command{
		Use:   "prepare-state DIR",
		Short: "Give a state directory to the daemon's user",
		Args:  cobra.ExactArgs(1),
		RunE:  func(_ *cobra.Command, args []string) error { return prepareState(args[0], uid, gid) },
	}
	prepare.Flags().IntVar(&uid, "uid", -1, "user ID of the daemon")
	prepare.Flags().IntVar(&gid, "gid", -1, "group ID of the daemon")

	cmd := &cobra.Command{
		Use:    "chart",
		Short:  "Internal steps of the Helm chart",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE:   func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(prepare, &cobra.Command{
		Use:   "remove-state DIR",
		Short: "Delete a state directory after its daemon has exited",
		Args:  cobra.ExactArgs(1),
		RunE:  func(cmd *cobra.Command, args []string) error { return RemoveState(cmd.Context(), args[0]) },
	}, &cobra.Command{
		Use:   "pause",
		Short: "Wait for SIGTERM",
		Args:  cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM)
			defer stop()
			<-ctx.Done()
		},
	}, &cobra.Command{
		Use:   "wait NAMESPACE DAEMONSET",
		Short: "Wait until all pods of a DaemonSet are ready",
		Args:  cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			api, err := inCluster()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), waitTimeout)
			defer cancel()
			return api.WaitForDaemonSet(ctx, args[0], args[1])
		},
	})
	return cmd
}
