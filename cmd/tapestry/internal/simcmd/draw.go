package simcmd

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

func newDraw(ui *termui.UI) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "draw [NAME=]REPORT...",
		Short: "Plot saved reports together",
		Long:  `Plot reports of "tapestry sim --json" or "--out" together. NAME is the label in the legends.`,
		Example: `  for n in 100 1000; do tapestry sim --nodes $n --warm --json >$n.json; done
  tapestry sim draw --out sizes 100.json 1000.json
  tapestry sim draw --out roots "one root"=1.json "four roots"=4.json`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(_ *cobra.Command, files []string) error { return runDraw(ui, dir, files) },
	}
	cmd.Flags().StringVar(&dir, "out", "", "write the HTML page and plots to `DIR`")
	return cmd
}

func runDraw(ui *termui.UI, dir string, files []string) error {
	if dir == "" {
		return config.Usagef("--out is required")
	}
	var all []report.Report
	for _, name := range files {
		label, name := splitLabel(name)
		some, err := report.ReadFile(name)
		if err != nil {
			return config.Usagef("%s: %w", name, err)
		}
		for i := range some {
			some[i].Label = cmp.Or(label, some[i].Label)
		}
		all = append(all, some...)
	}
	if err := writePlots(dir, all); err != nil {
		return err
	}
	drawn := struct {
		Reports int    `json:"reports"`
		Dir     string `json:"dir"`
	}{len(all), dir}
	return ui.Print(drawn, func(w io.Writer) { termui.Row(w, fmt.Sprintf("%d reports drawn in %s", drawn.Reports, drawn.Dir)) })
}

// splitLabel splits NAME=FILE, unless the whole argument is the name of an existing file.
func splitLabel(name string) (label, file string) {
	if _, err := os.Stat(name); err == nil {
		return "", name
	}
	if label, file, ok := strings.Cut(name, "="); ok {
		return label, file
	}
	return "", name
}
