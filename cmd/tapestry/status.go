package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

func (c *cli) status() *cobra.Command {
	var q control.StatusRequest
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the status of the daemon",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			a, err := c.requestStatus(cmd, q)
			if err != nil {
				return err
			}
			return c.Print(a, func(w io.Writer) { statusTable(w, a) })
		},
	}
	cmd.Flags().BoolVar(&q.Wait, "wait", false, "wait until the daemon has joined the overlay")
	return cmd
}

func (c *cli) peers() *cobra.Command {
	return &cobra.Command{
		Use:   "peers",
		Short: "List the daemon's neighbors",
		Long: `List the nodes that the daemon has links to, with the round-trip time, the level in the
neighbor map, and each side's use of the link: leaf (ring neighbor), sole (the only known node
for a slot of the neighbor map), spare or none.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			a, err := c.requestStatus(cmd, control.StatusRequest{})
			if err != nil {
				return err
			}
			return c.Print(a.Node.Neighbors, func(w io.Writer) { peersTable(w, a.Node.Neighbors) })
		},
	}
}

func (c *cli) requestStatus(cmd *cobra.Command, q control.StatusRequest) (control.StatusReply, error) {
	client, err := c.client(cmd, tapestry.DefaultTimeout)
	if err != nil {
		return control.StatusReply{}, err
	}
	for began := time.Now(); ; {
		a, err := client.Status(cmd.Context(), q)
		starting := q.Wait && control.CodeOf(err) == control.NoDaemon && time.Since(began) < startupTimeout
		if !starting || !job.Sleep(cmd.Context(), 100*time.Millisecond) {
			return a, err
		}
	}
}

// startupTimeout is how long status --wait retries while the daemon's socket is not open yet.
const startupTimeout = 5 * time.Second

func statusTable(w io.Writer, a control.StatusReply) {
	n := a.Node
	state := n.State
	if n.Ready && len(n.Troubles) == 0 {
		state += ", ready"
	}
	if n.Draining {
		state += ", draining"
	}
	termui.Row(w, "node", n.ID)
	termui.Row(w, "network", n.Network)
	termui.Row(w, "state", state)
	for _, trouble := range n.Troubles {
		termui.Row(w, "trouble", strings.ReplaceAll(trouble, "\n", "; "))
	}
	if !n.AdmittedUntil.IsZero() {
		termui.Row(w, "admitted", admittedText(n.AdmittedUntil))
	}
	termui.Row(w, "uptime", time.Duration(a.UptimeS*float64(time.Second)).Round(time.Second))
	termui.Row(w, "links", fmt.Sprintf("%d of %d (most %d)", n.Links, n.MaxLinks, n.MostLinks))
	if n.State == tapestry.ModeClient.String() {
		termui.Row(w, "routers", termui.Count(len(n.Routers), "node"))
	} else {
		termui.Row(w, "leaf set", termui.Count(len(n.LeafSet), "node"))
		termui.Row(w, "neighbor map", termui.Count(n.Levels, "level"))
	}
	if n.Clients > 0 {
		termui.Row(w, "clients", termui.Count(n.Clients, "node"))
	}
	termui.Row(w, "pointers", pointersText(n))
	termui.Row(w, "published", publishedText(n))
	if r := n.Resume; r.Done+r.Left > 0 {
		termui.Row(w, "after the restart", resumeText(r))
	}
	if a.IPFS != nil {
		termui.Row(w, "IPFS node", ipfsText(*a.IPFS))
	}
	termui.Row(w, "version", a.Version)
	if len(n.VersionConflicts) > 0 {
		termui.Row(w, "cannot speak with", termui.Lines(n.VersionConflicts))
	}
	termui.Row(w, "address", termui.Lines(a.Addrs))
}

// admittedText formats the expiry time of the node's certificate, with a warning if it is near.
func admittedText(until time.Time) string {
	text := "until " + until.UTC().Format(time.DateTime)
	if left := time.Until(until); left < tapestry.RenewalTime {
		text += fmt.Sprintf(" (%s left): ask the operator for a new certificate", termui.Count(max(0, int(left.Hours()/24)), "day"))
	}
	return text
}

func pointersText(n tapestry.Status) string {
	text := fmt.Sprintf("%d for others, %s", n.Pointers, termui.Size(int64(n.Store.Bytes)))
	if n.Store.Refused+n.Store.Evicted > 0 {
		text += fmt.Sprintf("; for lack of room %d refused, %d evicted", n.Store.Refused, n.Store.Evicted)
	}
	return text
}

func ipfsText(n control.IPFSNode) string {
	switch {
	case n.Trouble != "" && n.Peer != "":
		return fmt.Sprintf("%s does not answer: %s", n.Peer, n.Trouble)
	case n.Trouble != "":
		return "does not answer: " + n.Trouble
	case n.Peer == "":
		return "not asked yet"
	}
	return n.Peer
}

func resumeText(r tapestry.Resume) string {
	text := fmt.Sprintf("%d of %s published again", r.Done, termui.Count(r.Done+r.Left, "object"))
	if r.LastError != "" {
		text += "; the last failure of " + fmt.Sprint(r.Failures) + ": " + r.LastError
	}
	return text
}

func peersTable(w io.Writer, neighbors []tapestry.Neighbor) {
	termui.Row(w, "NODE", "RTT", "MINE", "THEIRS", "LEVEL", "STATE")
	for _, nb := range neighbors {
		level, state, rtt := fmt.Sprint(nb.Level), "ok", "-"
		if nb.Level < 0 {
			level = "-"
		}
		if nb.Suspect {
			state = "suspected"
		}
		if nb.RTTMs > 0 {
			rtt = termui.Millis(nb.RTTMs)
		}
		termui.Row(w, nb.ID, rtt, nb.Mine, nb.Theirs, level, state)
	}
}

// publishedText formats the number of published objects, and the delay if republishing is behind
// schedule.
func publishedText(n tapestry.Status) string {
	text := termui.Count(n.Published, "object")
	if late := time.Duration(n.LateS * float64(time.Second)); late >= time.Minute {
		text += fmt.Sprintf(", published again %v too late", late.Round(time.Second))
	}
	return text
}
