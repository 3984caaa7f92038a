package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) publish() *cobra.Command {
	many := bulkOptions{verb: "published", do: (*control.Client).PublishObjects}
	var exclude, include []string
	cmd := &cobra.Command{
		Use:   "publish FILE…",
		Short: "Publish files, directories, or another application's objects",
		Long: `Publish files, and directories recursively. A file's GUID is the first 40 hex digits of its
SHA-256. The daemon serves files in place, across restarts, and withdraws them while they are
changed or missing. Publishing is idempotent.

Unreadable files are reported and skipped. Symbolic links inside directories and daemon state
directories are skipped too. If entries are hidden, have fewer readers than the directory that
you name, or are tapestry's credentials, they are listed and nothing changes. Name them with
--exclude or --include, each time; the error has both commands. Only a file that is served
already and has not changed is not searched for an invitation again.

--from and --app publish another local application's objects. The list may have sha256sum
output, blank lines and # comments. IPFS clients find the objects of "--app providers"; for
Kubo, use "tapestry daemon --ipfs".`,
		Example: `  # Publish all files in a directory
  tapestry publish photos

  # Publish the objects that the application "weather" serves
  tapestry publish --app weather --from objects.txt`,
		Args: many.checkArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if many.from != "" {
				return many.run(c, cmd)
			}
			q, err := publishRequest(args, exclude, include)
			if err != nil {
				return config.Usage(err)
			}
			client, err := c.client(cmd, 0)
			if err != nil {
				return err
			}
			bar := c.NewBar()
			a, err := client.Publish(bar.Watch(cmd.Context()), q)
			bar.Clear()
			if err != nil {
				return explainRefusal(err, q.Paths...)
			}
			if err := c.Print(a, func(w io.Writer) { publishTable(w, a) }); err != nil {
				return err
			}
			if !c.JSON {
				c.printSkipped(a.Skipped)
			}
			for i := 0; i < len(q.Paths) && len(exclude) > 0; i++ {
				dir := patternDir(q.Paths[i])
				exclude = folder.Unmatched(dir, exclude, pathsBelow(folder.PathIn(dir, ""), a.Skipped))
			}
			c.warnOfUnmatched(exclude)
			c.notePending(a.Pending)
			if len(a.Failed) > 0 {
				first := a.Failed[0]
				return markInaccessible(fmt.Errorf("%s not published; first error: %s", termui.Count(len(a.Failed), "file"), first.Reason), first.Reason, first.Path)
			}
			return nil
		},
	}
	many.flags(cmd)
	cmd.Flags().StringArrayVar(&exclude, "exclude", nil, "leave out and withdraw names that match this pattern, or paths if it has a slash; repeatable")
	cmd.Flags().StringArrayVar(&include, "include", nil, "publish what matches this pattern although it may hold secrets; repeatable")
	cmd.MarkFlagsMutuallyExclusive("from", "exclude")
	return cmd
}

func publishRequest(args, exclude, include []string) (control.PublishRequest, error) {
	q := control.PublishRequest{Exclude: map[int][]string{}, Include: map[int][]string{}}
	for i, arg := range args {
		path, err := control.ParsePath(arg)
		if err != nil {
			return q, err
		}
		q.Paths = append(q.Paths, path)
		if len(exclude)+len(include) == 0 {
			continue
		}
		if q.Exclude[i], err = folder.ResolvePatterns(patternDir(path), exclude); err != nil {
			return q, err
		}
		if q.Include[i], err = folder.ResolvePatterns(patternDir(path), include); err != nil {
			return q, err
		}
	}
	return q, nil
}

// patternDir returns the directory in which the patterns for an argument apply.
func patternDir(path string) string {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return filepath.Dir(path)
	}
	return filepath.Clean(path)
}

func (c *cli) notePending(pending bool) {
	if pending && !c.JSON {
		fmt.Fprintln(c.Err, "The daemon has not joined yet. Other hosts will find this when it has.")
	}
}

// inaccessibleError marks a failure to publish a file that this process can read but the daemon
// cannot.
type inaccessibleError struct{ error }

// Unwrap returns the daemon's error.
func (e inaccessibleError) Unwrap() error { return e.error }

// markInaccessible wraps err in an inaccessibleError if the daemon failed to open a file and this
// process can open one of paths.
func markInaccessible(err error, reason string, paths ...string) error {
	if control.CodeOf(err) == control.NoDaemon || (!strings.Contains(reason, syscall.ENOENT.Error()) && !strings.Contains(reason, syscall.EACCES.Error())) {
		return err
	}
	for _, path := range paths {
		if f, openErr := os.Open(path); openErr == nil {
			f.Close()
			return inaccessibleError{err}
		}
	}
	return err
}

func publishTable(w io.Writer, a control.PublishReply) {
	termui.Row(w, "GUID", "SIZE", "FILE")
	for _, o := range a.Placed {
		termui.Row(w, o.GUID, termui.Size(o.Size), fileText(o.Path))
	}
	for _, f := range a.Failed {
		termui.Row(w, guidText(f.GUID), "failed", fileText(f.Path)+": "+f.Reason)
	}
}

// fileText formats a file name for a table: its path, or its URL if the path is not valid UTF-8.
func fileText(path string) string {
	if url := control.FileURL(path); url != "" {
		return url
	}
	return path
}

// guidText formats a GUID for a table. The zero GUID of an unreadable file is shown as a dash.
func guidText(g tapestry.GUID) string {
	if g.IsZero() {
		return "-"
	}
	return g.String()
}
