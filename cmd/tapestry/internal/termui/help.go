package termui

import (
	"bytes"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
)

// HelpWidth is the width of help texts, in columns.
const HelpWidth = 80

// WrapHelp wraps the help of root and all its subcommands to HelpWidth. Flag descriptions are
// grouped and wrapped by post-processing the usage text, because a custom template would link in
// text/template and grow the binary by a fifth.
func WrapHelp(root *cobra.Command) {
	wrapLong(root)
	plain := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		cmdline.LenientFlags(cmd.Flags()) // pflag would list the values of --help, which cobra has just added.
		out, text := cmd.OutOrStderr(), new(bytes.Buffer)
		cmd.SetOut(text)
		defer cmd.SetOut(out)
		if err := plain(cmd); err != nil {
			return err
		}
		usage := text.String()
		local, inherited := cmd.LocalFlags(), cmd.InheritedFlags()
		usage = strings.Replace(usage, "\nFlags:\n"+local.FlagUsages(), groupedUsages(local), 1)
		usage = strings.Replace(usage, inherited.FlagUsages(), inherited.FlagUsagesWrapped(HelpWidth), 1)
		_, err := out.Write([]byte(usage))
		return err
	})
}

// wrapLong rewraps the long descriptions of cmd and its subcommands. Paragraphs that start with a
// space are preformatted and left alone.
func wrapLong(cmd *cobra.Command) {
	var all []string
	for part := range strings.SplitSeq(cmd.Long, "\n\n") {
		if !strings.HasPrefix(part, " ") {
			part = strings.Join(wrap(strings.ReplaceAll(part, "\n", " "), HelpWidth), "\n")
		}
		all = append(all, part)
	}
	cmd.Long = strings.Join(all, "\n\n")
	for _, sub := range cmd.Commands() {
		wrapLong(sub)
	}
}
