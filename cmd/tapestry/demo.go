package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/demo"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/docs"
)

// anyLocalPort is the value of --watch without an address.
const anyLocalPort = "127.0.0.1:0"

func (c *cli) demo() *cobra.Command {
	cfg := demo.Config{Files: docs.Files}
	var dir, watch string
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a demo overlay on this host",
		Long: `Run libp2p hosts in this process, with the latencies between cities. The demo publishes and
fetches files, compares each chosen copy with a random one, withdraws a file, kills a third of
the nodes, and fetches again. It needs neither privileges nor a network.

Exits with 0 only if every file with a live server arrived intact. --timeout applies to each
join and download (default: 1m).`,
		Args: func(cmd *cobra.Command, args []string) error {
			// The value of --watch is optional, so the parser takes one after a space for an argument.
			if watch == anyLocalPort && len(args) == 1 {
				watch = args[0]
				return nil
			}
			return cobra.NoArgs(cmd, args)
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir != "" {
				if info, err := os.Stat(dir); err != nil || !info.IsDir() {
					return config.Usagef("--dir %s: not a directory", dir)
				}
				cfg.Files = os.DirFS(dir)
			}
			cfg.Timeout = c.timeout
			if err := cfg.Validate(); err != nil {
				return config.Usage(err)
			}
			if !cmd.Flags().Changed("seed") {
				cfg.Seed = rand.Uint64()
			}
			bar := c.NewBar()
			cfg.Progress = bar.Advance
			if watch != "" {
				if !c.JSON {
					fmt.Fprintf(c.Err, "starting %d hosts; the URL follows when they are ready\n", cfg.Nodes)
				}
				return demo.Watch(cmd.Context(), cfg, watch, func(url string) {
					bar.Clear()
					fmt.Fprintf(c.Out, "open %s\nCtrl-C ends the demo\n", url)
				})
			}
			if !c.JSON {
				cfg.Narrate = func(line string) {
					bar.Clear()
					fmt.Fprintln(c.Out, termui.Escape(line))
				}
			}
			r, err := demo.Run(cmd.Context(), cfg)
			bar.Clear()
			if err != nil {
				return err
			}
			if err := c.Print(r, func(w io.Writer) {
				if r.Complete() {
					fmt.Fprintf(w, "\n%s\n", demoSummary(r))
				}
			}); err != nil {
				return err
			}
			for _, f := range r.Failures {
				fmt.Fprintln(c.Err, f)
			}
			if !r.Complete() {
				return fmt.Errorf("some files were not fetched (repeat with --seed %d)", cfg.Seed)
			}
			return nil
		},
	}
	cmd.Flags().IntVar(&cfg.Nodes, "nodes", 24, "number of nodes")
	cmd.Flags().IntVar(&cfg.Replicas, "replicas", 3, "number of servers per file")
	cmd.Flags().StringVar(&dir, "dir", "", "directory of files to publish (default: this project's documentation)")
	cmd.Flags().StringVar(&watch, "watch", "", "publish the files, then serve a live page at `host:port` until interrupted; the page can publish, look up and kill nodes")
	cmd.Flags().Lookup("watch").NoOptDefVal = anyLocalPort
	cmd.Flags().Uint64Var(&cfg.Seed, "seed", 0, "random seed, to repeat an earlier run")
	return cmd
}

// demoSummary returns the closing sentence for a successful demo (see Report.Complete).
func demoSummary(r demo.Report) string {
	const all = "Everything was found and verified"
	switch lost := r.Objects - r.Surviving; {
	case r.Killed == 0:
		return all + "."
	case r.Surviving == 0:
		return fmt.Sprintf("%s. Then %s died, and with them every server of every file.", all, termui.Count(r.Killed, "node"))
	case lost > 0:
		return fmt.Sprintf("%s. After %s had died, so was every file with a live server; %s had none left.", all, termui.Count(r.Killed, "node"), termui.Count(lost, "file"))
	default:
		return fmt.Sprintf("%s, also after %s had died.", all, termui.Count(r.Killed, "node"))
	}
}
