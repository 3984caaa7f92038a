package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/fromlist"
)

// bulkOptions implements the --from mode of publish and unpublish, which applies one operation to
// every object listed in a file or on standard input.
type bulkOptions struct {
	from, app string
	idArgs    bool   // with --app, the arguments are objects
	verb      string // past participle for messages, such as "published"
	do        func(*control.Client, context.Context, control.ObjectsRequest) (control.ObjectsReply, error)
}

// flags adds --from and --app to cmd.
func (s *bulkOptions) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.from, "from", "", "file with one GUID, SHA-256 or CID per line, or - for standard input")
	cmd.Flags().StringVar(&s.app, "app", "", "application ID of the objects, if they are not files")
}

// checkArgs accepts either --from or at least one positional argument.
func (s *bulkOptions) checkArgs(cmd *cobra.Command, args []string) error {
	switch {
	case s.from == "" && s.app != "" && (!s.idArgs || s.app == string(content.App)):
		return fmt.Errorf("--app works only with --from: files always belong to the application %s", content.App)
	case s.from == "":
		return cobra.MinimumNArgs(1)(cmd, args)
	case len(args) > 0:
		return fmt.Errorf("either --from or %q, not both", args[0])
	case s.app == "":
		return fmt.Errorf("--from needs --app with the objects' application ID")
	case s.app == string(content.App):
		return fmt.Errorf("the application %s is reserved for files that the daemon serves: pass the files as arguments instead of using --from", content.App)
	}
	return nil
}

// run sends the listed objects to the daemon and prints the result.
func (s *bulkOptions) run(c *cli, cmd *cobra.Command) error {
	in, source := cmd.InOrStdin(), s.from
	if s.from == "" {
		in, source = strings.NewReader(strings.Join(cmd.Flags().Args(), "\n")), "the arguments"
	} else if s.from != "-" {
		f, err := os.Open(s.from)
		if err != nil {
			return config.Usage(err)
		}
		defer f.Close()
		in = f
	}
	client, err := c.client(cmd, 0)
	if err != nil {
		return err
	}
	missing := 0
	err = fromlist.Run(&c.UI, in, fromlist.Operation{
		Source: source, Verb: s.verb,
		Send: func(guids []tapestry.GUID) (control.ObjectsReply, error) {
			reply, err := s.do(client, cmd.Context(), control.ObjectsRequest{App: tapestry.AppID(s.app), GUIDs: guids})
			missing += reply.Missing
			return reply, err
		},
	})
	if args := cmd.Flags().Args(); err == nil && missing > 0 && len(args) == 1 {
		return stillPublished(cmd.Context(), client, tapestry.AppID(s.app), args[0])
	}
	return err
}

// stillPublished returns an error if this daemon publishes the other spelling of an object that it
// was to withdraw, and did not publish.
func stillPublished(ctx context.Context, client *control.Client, app tapestry.AppID, name string) error {
	other, servers := findOtherSpelling(ctx, client, app, name)
	status, err := client.Status(ctx, control.BriefStatus)
	if err != nil || !slices.ContainsFunc(servers, func(r control.Replica) bool { return r.ID == status.Node.ID }) {
		return nil
	}
	return control.Errorf(control.NotFound, "this daemon publishes the same SHA-256 as %s, which is another object", other)
}
