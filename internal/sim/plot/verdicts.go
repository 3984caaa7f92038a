package plot

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"

	"github.com/tapestry-dolr/tapestry/internal/sim/papers"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

//go:embed verdicts.html
var verdictsText string

var verdictsTemplate = template.Must(template.New("verdicts").Parse(verdictsText))

// verdict is a judged claim with its picture.
type verdict struct {
	papers.Claim
	Experiment string
	SVG        template.HTML
}

// WriteVerdicts writes index.html into the existing directory dir. The page has each claim of the
// judged experiments beside its picture, which is also written to EXPERIMENT-NUMBER.svg. It links
// to the pages that Write creates in the subdirectories with the experiments' names.
func WriteVerdicts(dir string, experiments []papers.Experiment) error {
	files := map[string][]byte{}
	var verdicts []verdict
	for _, e := range experiments {
		for i, c := range e.Claims {
			name := fmt.Sprintf("%s-%d.svg", e.Name, i+1)
			var runs []*report.Report
			for k := range c.Reports {
				runs = append(runs, &c.Reports[k])
			}
			svg := claimPictures[c.Plot](runs)
			v := verdict{Claim: c, Experiment: e.Name}
			if svg != nil {
				files[name], v.SVG = svg, inline(svg)
			}
			verdicts = append(verdicts, v)
		}
	}
	var page bytes.Buffer
	err := verdictsTemplate.Execute(&page, map[string]any{"Verdicts": verdicts, "Caveats": papers.Caveats})
	if err != nil {
		return fmt.Errorf("index.html: %w", err)
	}
	files["index.html"] = page.Bytes()
	return writeFiles(dir, files)
}
