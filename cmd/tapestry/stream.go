package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// bulkOptions implements the --from mode of publish and unpublish, which applies one operation to
// every object listed in a file or on standard input.
type bulkOptions struct {
	from, app string
	verb      string // past participle for messages, such as "published"
	do        func(*control.Client, context.Context, control.ObjectsRequest) (control.ObjectsReply, error)
}

// streamReport counts the outcomes for the objects of a stream.
type streamReport struct {
	Done    int                      `json:"done"`
	Failed  []control.ObjectsFailure `json:"failed"` // at most tapestry.MaxFailures
	More    int                      `json:"more"`   // number of failures omitted from Failed
	Invalid int                      `json:"invalid"`
	tapestry.Cost
	WallS float64 `json:"wall_s"`
}

// flags adds --from and --app to cmd.
func (s *bulkOptions) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.from, "from", "", "file with one GUID, CID or multihash per line, or - for standard input")
	cmd.Flags().StringVar(&s.app, "app", "", "application ID of the objects (only with --from)")
}

// args returns a validator that accepts either --from or at least minArgs positional arguments.
func (s *bulkOptions) args(minArgs int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case s.from == "" && s.app != "":
			return fmt.Errorf("--app works only with --from: files always belong to the application %s", content.App)
		case s.from == "":
			return cobra.MinimumNArgs(minArgs)(cmd, args)
		case len(args) > 0:
			return fmt.Errorf("either --from or %q, not both", args[0])
		case s.app == "":
			return fmt.Errorf("--from needs --app with the objects' application ID")
		case s.app == string(content.App):
			return fmt.Errorf("the application %s is reserved for files that the daemon serves: pass the files as arguments instead of using --from", content.App)
		}
		return nil
	}
}

// run sends the listed objects to the daemon and prints the result.
func (s *bulkOptions) run(c *cli, cmd *cobra.Command) error {
	in := cmd.InOrStdin()
	if s.from != "-" {
		f, err := os.Open(s.from)
		if err != nil {
			return cmdline.Usage(err)
		}
		defer f.Close()
		in = f
	}
	client, err := c.client(cmd, 0)
	if err != nil {
		return err
	}
	began, show := time.Now(), c.NewBar()
	p := &sender{lines: newLineReader(in, c.Err, s.from), report: streamReport{Failed: []control.ObjectsFailure{}}}
	p.do = func(guids []tapestry.GUID) (control.ObjectsReply, error) {
		return s.do(client, cmd.Context(), control.ObjectsRequest{App: tapestry.AppID(s.app), GUIDs: guids})
	}
	p.show = func() { show.Advance(s.verb, p.report.total(), 0) }
	stopped := p.run()
	show.Clear()
	report := p.report
	report.Invalid, report.WallS = p.lines.invalid, time.Since(began).Seconds()
	if err := c.Print(report, func(w io.Writer) { streamTable(w, s.verb, report) }); err != nil {
		return err
	}
	if report.total() == 0 && report.Invalid == 0 && stopped == nil {
		fmt.Fprintf(c.Err, "%s lists no objects\n", s.from) // the program that produces the list may have failed
	}
	return s.failure(report, stopped)
}

// maxShown is the maximum number of invalid lines, and of failures, that are printed.
const maxShown = 10

// add records the daemon's reply for a chunk with the given number of objects. Objects that the
// reply does not account for count as failed.
func (r *streamReport) add(a control.ObjectsReply, objects int) {
	r.Done += a.Done
	r.Messages, r.Bytes = r.Messages+a.Messages, r.Bytes+a.Bytes
	listed := a.Failed[:min(len(a.Failed), tapestry.MaxFailures-len(r.Failed))]
	r.Failed = append(r.Failed, listed...)
	r.More += max(a.More, objects-a.Done-len(a.Failed)) + len(a.Failed) - len(listed)
}

// fail records all guids as failed.
func (r *streamReport) fail(guids []tapestry.GUID, reason string) {
	var a control.ObjectsReply
	for _, g := range guids[:min(len(guids), tapestry.MaxFailures-len(r.Failed))] {
		a.Failed = append(a.Failed, control.ObjectsFailure{GUID: g, Reason: reason})
	}
	r.add(a, len(guids))
}

func (r *streamReport) failed() int { return len(r.Failed) + r.More }

func (r *streamReport) total() int { return r.Done + r.failed() }

// failure returns the command's error for r, or nil if every line succeeded.
func (s *bulkOptions) failure(r streamReport, stopped error) error {
	switch {
	case stopped != nil:
		return fmt.Errorf("%s of %d %s: %w", termui.Count(r.Done, "object"), r.total(), s.verb, stopped)
	case len(r.Failed) > 0:
		return fmt.Errorf("%s not %s; first error: %s", termui.Count(r.failed(), "object"), s.verb, r.Failed[0].Reason)
	case r.More > 0:
		return fmt.Errorf("%s not %s", termui.Count(r.More, "object"), s.verb)
	case r.Invalid > 0:
		return fmt.Errorf("%s of %s could not be parsed", termui.Count(r.Invalid, "line"), s.from)
	}
	return nil
}

func streamTable(w io.Writer, verb string, r streamReport) {
	termui.Row(w, verb, r.Done)
	if n := r.failed(); n > 0 {
		termui.Row(w, "failed", n)
	}
	if r.Invalid > 0 {
		termui.Row(w, "no objects", termui.Count(r.Invalid, "line"))
	}
	termui.Row(w, "time", fmt.Sprintf("%.1f s, %.0f a second", r.WallS, float64(r.total())/r.WallS))
	termui.Row(w, "sent", fmt.Sprintf("%s, %s", termui.Count(int(r.Messages), "message"), termui.Size(int64(r.Bytes))))
	for i, f := range r.Failed {
		if i == maxShown {
			termui.Row(w, "…", fmt.Sprintf("and %d more", r.failed()-maxShown))
			break
		}
		termui.Row(w, f.GUID, f.Reason)
	}
}
