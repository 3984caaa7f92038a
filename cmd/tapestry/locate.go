package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

func (c *cli) locate() *cobra.Command {
	var q control.LocateRequest
	var app, prefer, only string
	var watch bool
	cmd := &cobra.Command{
		Use:   "locate GUID|SERVICE",
		Short: "List the servers of an object, nearest first",
		Long: `List the servers of an object, nearest first. "~" marks estimated round-trip times. A SHA-256,
a CID or the name of a service works too, as does ./PATH with the --app of a content store. A store
is listed with its URL.

Exits with 3 if the roots agree that there is no server or --within finds none, and 4 if the roots
or all servers are unreachable.`,
		Example: `  tapestry locate 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c
  tapestry locate --prefer eu/frankfurt 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("within") && q.Within == 0 { // The daemon would take it for no bound.
				return control.Errorf(control.BadRequest, "--within 0: want a round-trip time such as 10ms, or omit the flag")
			}
			g, app, err := c.resolveObject(cmd, tapestry.AppID(app), args[0])
			if err != nil {
				return err
			}
			client, err := c.client(cmd, tapestry.DefaultTimeout)
			if err != nil {
				return err
			}
			q.GUID, q.App, q.Zone, q.LocalOnly = g, app, cmp.Or(only, prefer), only != ""
			if watch {
				return client.Watch(cmd.Context(), q, func(e control.WatchEvent) {
					expandURLs(e.Replicas, args[0])
					c.printWatchEvent(e)
				})
			}
			a, err := client.Locate(cmd.Context(), q)
			if err != nil {
				return withOtherSpelling(cmd.Context(), client, q.App, args[0], err)
			}
			expandURLs(a.Replicas, args[0])
			if a.Incomplete != "" {
				c.warn(a.Incomplete)
			}
			c.fillHosts(replicaHosts(a.Replicas))
			return c.Print(a, func(w io.Writer) { replicaTable(w, a.Replicas) })
		},
	}
	appFlag(cmd, &app)
	cmd.Flags().BoolVar(&q.First, "first", false, "return the first response, without measuring round-trip times")
	cmd.Flags().BoolVar(&q.All, "all", false, "list every server known to any root, in the order received")
	cmd.Flags().BoolVar(&q.Fresh, "fresh", false, "query only the object's roots, which omit just withdrawn servers")
	cmd.Flags().StringVar(&prefer, "prefer", "", "sort by similarity to this zone")
	cmd.Flags().StringVar(&only, "local-only", "", "list only servers in this zone")
	cmd.MarkFlagsMutuallyExclusive("prefer", "local-only")
	cmd.Flags().BoolVar(&watch, "watch", false, "list the servers after each change")
	cmd.MarkFlagsMutuallyExclusive("watch", "first")
	cmd.Flags().DurationVar(&q.Within, "within", 0, "list only servers within this round-trip time, and ask only nodes that near")
	for _, needsRoots := range []string{"all", "fresh", "watch"} {
		cmd.MarkFlagsMutuallyExclusive("within", needsRoots)
	}
	cmd.Flags().IntVar(&q.Limit, "limit", 0, "maximum number of servers to list (default: 4)")
	return cmd
}

// printWatchEvent prints the current servers of a watched object.
func (c *cli) printWatchEvent(e control.WatchEvent) {
	if e.Error != "" {
		c.warn(c.annotate(e.Error))
		return
	}
	c.fillHosts(replicaHosts(e.Replicas))
	_ = c.Print(e.LocateReply, func(w io.Writer) { // A closed pipe ends the process by SIGPIPE.
		fmt.Fprintf(w, "%s  %s\n", time.Now().Format(time.TimeOnly), termui.Count(len(e.Replicas), "server"))
		if len(e.Replicas) > 0 {
			replicaTable(w, e.Replicas)
		}
	})
}

func (c *cli) explain() *cobra.Command {
	var app string
	cmd := &cobra.Command{
		Use:   "explain GUID|SERVICE",
		Short: "Trace an object lookup hop by hop",
		Long: `Show a lookup's path toward each salted key of an object, and on a server also the path of its
publish. Exits with 0 even if the object does not exist.

MATCHED counts the leading digits that a node shares with the key. STEP names the slot of the
neighbor map to which the node has passed the request, or says why the request has ended. A
surrogate is the next filled slot after a hole. RTT is that of the link to the next node, and DELAY
the time spent at this one.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			g, app, err := c.resolveObject(cmd, tapestry.AppID(app), args[0])
			if err != nil {
				return err
			}
			client, err := c.client(cmd, tapestry.DefaultTimeout)
			if err != nil {
				return err
			}
			a, err := client.Explain(cmd.Context(), control.ExplainRequest{GUID: g, App: app})
			if err != nil {
				return err
			}
			fields := replicaHosts(a.Replicas)
			for _, p := range slices.Concat(a.Paths, a.Laid) {
				for i, h := range p.Hops {
					fields[&p.Hops[i].Host] = h.Node
				}
			}
			names := c.fillHosts(fields)
			text := a.Text
			a.Text = ""
			return c.Print(a, func(w io.Writer) { traceTables(w, text, names) })
		},
	}
	appFlag(cmd, &app)
	return cmd
}

// The lines of tapestry.Explanation.String that show a node, and the gaps between their cells.
var (
	traceRow = regexp.MustCompile(`^(  server )?([0-9a-f]{40}|NODE)  `)
	traceGap = regexp.MustCompile(`\b  +`)
)

// traceTables writes the text of a trace with an additional column of host names.
func traceTables(w io.Writer, text string, names map[tapestry.ID]string) {
	for line := range strings.Lines(text) {
		m := traceRow.FindStringSubmatch(line)
		if m == nil {
			fmt.Fprint(w, line)
			continue
		}
		host := "HOST"
		if id, err := tapestry.ParseID(m[2]); err == nil {
			host = cmp.Or(names[id], "-")
		}
		termui.Row(w, termui.Cells(traceGap.ReplaceAllString(strings.TrimSuffix(line, "\n"), "\t")), host)
	}
}

// replicaTable writes one row per replica, in the given order (nearest first).
func replicaTable(w io.Writer, replicas []control.Replica) {
	hasURLs := slices.ContainsFunc(replicas, func(r control.Replica) bool { return r.URL != "" })
	row := func(cells ...any) {
		if !hasURLs {
			cells = cells[:len(cells)-1]
		}
		termui.Row(w, cells...)
	}
	row("SERVER", "RTT", "PEER", "ADDRESS", "HOST", "URL")
	for _, r := range replicas {
		row(r.ID, rtt(r), r.Peer, firstAddr(r), cmp.Or(r.Host, "-"), cmp.Or(r.URL, "-"))
	}
}

// expandURLs puts the name of an object into the URLs of its stores.
func expandURLs(replicas []control.Replica, object string) {
	if path, err := stores.ParsePath(object); err == nil && stores.IsPath(object) {
		object = string(path)
	}
	for i, r := range replicas {
		if r.URL != "" {
			replicas[i].URL = stores.Expand(r.URL, object)
		}
	}
}

// rtt formats a replica's round-trip time. An estimate is prefixed with "~".
func rtt(r control.Replica) string {
	if r.Measured {
		return termui.Millis(r.RTTMs)
	}
	return "~" + termui.Millis(r.RTTMs)
}

// firstAddr returns a replica's first address and the number of further ones.
func firstAddr(r control.Replica) string {
	if len(r.Addrs) == 0 {
		return "-"
	}
	if len(r.Addrs) == 1 {
		return r.Addrs[0]
	}
	return fmt.Sprintf("%s (+%d)", r.Addrs[0], len(r.Addrs)-1)
}

// parseGUID parses an argument that identifies an object of app. Its errors are usage errors.
func parseGUID(app tapestry.AppID, arg string) (tapestry.GUID, error) {
	g, err := content.ParseObject(app, arg)
	if err != nil {
		return g, config.Usage(err)
	}
	return g, nil
}

// resolveObject is like parseGUID, but also takes a store's path or the name of a running service,
// and returns the object's application.
func (c *cli) resolveObject(cmd *cobra.Command, app tapestry.AppID, arg string) (tapestry.GUID, tapestry.AppID, error) {
	if stores.IsPath(arg) {
		path, err := stores.ParsePath(arg)
		if err == nil && app == content.App {
			err = errors.New("a path names an object of a content store: add --app with the store's application")
		}
		if err != nil {
			return tapestry.GUID{}, app, config.Usage(err)
		}
		return path.GUID(), app, nil
	}
	g, invalid := parseGUID(app, arg)
	if invalid != nil && app != content.App {
		invalid = fmt.Errorf("%w (a path must begin with ./)", invalid)
	}
	name, err := endpoint.CanonicalName(arg)
	if invalid == nil || err != nil || cmd.Flags().Changed("app") {
		return g, app, invalid
	}
	client, err := c.client(cmd, tapestry.DefaultTimeout)
	if err != nil {
		return g, app, invalid
	}
	q := control.LocateRequest{GUID: endpoint.GUID(name), App: endpoint.App, First: true}
	_, err = client.Locate(cmd.Context(), q)
	if e, ok := errors.AsType[*control.Error](err); ok && e.Code == control.Unknown {
		return q.GUID, q.App, nil // The command reports why the daemon cannot tell.
	}
	if err != nil {
		return g, app, fmt.Errorf("%w, nor the name of a service that this daemon finds", invalid)
	}
	return q.GUID, q.App, nil
}
