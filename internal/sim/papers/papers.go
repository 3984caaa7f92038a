// Package papers describes the experiments of JSAC [1] and Bamboo [4] as command lines of
// "tapestry sim", and judges the papers' claims by the resulting reports. It runs nothing itself.
// All experiments use the generated network.
package papers

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// Experiment is a scenario with one run for each of its variants.
type Experiment struct {
	Name     string   `json:"name"`
	Flags    string   `json:"flags"`    // of all runs
	Variants []string `json:"variants"` // the additional flags of each run, if any
	Claims   []Claim  `json:"claims"`
}

// Claim is a statement of a paper. Judge sets the fields from Result on.
type Claim struct {
	Text      string `json:"claim"`     // with the paper's figure
	Source    string `json:"source"`    // the paper and the place in it; see Caveats
	Criterion string `json:"criterion"` // what the result must show
	Plot      Plot   `json:"-"`

	Result   string          `json:"result"`  // the figures in words
	Figures  []float64       `json:"figures"` // in the order of Result
	Holds    bool            `json:"holds"`
	Commands []string        `json:"commands"` // the runs behind the figures
	Reports  []report.Report `json:"-"`        // of those runs

	format string // turns the figures into Result
	runs   []int  // the variants that test gets; nil means all
	test   func(runs []report.Report) (figures []float64, holds bool)
}

// Plot selects the picture that shows the figures of a claim.
type Plot int

// The pictures, which package plot draws.
const (
	PlotHops Plot = iota
	PlotJoins
	PlotNodeStretch
	PlotLatency
	PlotObjectStretch
	PlotPointers
	PlotSuccess
	PlotRecovery
	PlotWire
)

// Caveats accompanies the verdicts.
const Caveats = `Second-hand claims come from summaries, and figures with "about" from the papers' plots.
Simulated hops take no CPU time, the generated network obeys the triangle inequality, and --warm
starts with ideal tables. All this favors this implementation. Frames exclude QUIC's costs.`

// Args returns the flags of "tapestry sim" for run i.
func (e *Experiment) Args(i int) string { return strings.TrimSpace(e.Flags + " " + e.Variants[i]) }

// Judge evaluates the claims, given one report for each variant.
func (e *Experiment) Judge(reports []report.Report) {
	for i := range e.Claims {
		c := &e.Claims[i]
		c.Reports, c.Commands = nil, nil
		for k, r := range reports {
			if c.runs == nil || slices.Contains(c.runs, k) {
				c.Reports = append(c.Reports, r)
				c.Commands = append(c.Commands, "tapestry sim "+e.Args(k))
			}
		}
		c.Figures, c.Holds = c.test(c.Reports)
		var args []any
		for _, x := range c.Figures {
			args = append(args, x)
		}
		c.Result = fmt.Sprintf(c.format, args...)
	}
}
