package plot

import (
	"fmt"
	"image/color"
	"math"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"gonum.org/v1/plot/plotter"
)

// asked plots stretch by distance, with one line per order of magnitude of earlier locates of the
// object. With a single run, each line has its own color. With several, each run has one color,
// which is darker for more locates.
func asked(runs []*report.Report) ([]byte, error) {
	p := canvas("round trip to the target", "median stretch")
	top, longest := 1.0, []report.Bin(nil)
	several := false
	for i, r := range runs {
		several = several || len(r.Locates.StretchByAsked) > 1
		for k, a := range r.Locates.StretchByAsked {
			xys, most := medians(a.Bins)
			top = max(top, most)
			if len(a.Bins) > len(longest) {
				longest = a.Bins
			}
			curve(p, named(runs, i, after(a.From)), pieces(xys), askedStroke(runs, i, k))
		}
	}
	if !several {
		return nil, nil
	}
	ideal(p, float64(len(longest))-0.6)
	p.X.Tick.Marker = distances(longest)
	p.Y.Min, p.Y.Max = 0, top*1.08
	steps(&p.Y, plain)
	return svg(p)
}

// minSamples is the minimum number of samples for which a median is plotted.
const minSamples = 10

// medians returns the medians of the bins with enough measurements, and the greatest of them.
func medians(bins []report.Bin) (xys plotter.XYs, most float64) {
	for x, b := range bins {
		if b.Count >= minSamples {
			xys = append(xys, plotter.XY{X: float64(x), Y: max(b.P50, shortest)})
			most = max(most, b.P50)
		}
	}
	return xys, most
}

func after(from int) string {
	if from == 0 {
		return "the first searches"
	}
	return fmt.Sprintf("after %d searches", from)
}

// askedStroke returns the style of line k of run i. With one run, the color identifies the line.
// With several, the color identifies the run, and lines for fewer locates are paler.
func askedStroke(runs []*report.Report, i, k int) stroke {
	if len(runs) == 1 {
		return stroke{color: hue(k), dots: true}
	}
	last := len(runs[i].Locates.StretchByAsked) - 1
	return stroke{color: paler(hue(i), 0.65*float64(last-k)/math.Max(1, float64(last))), dots: true}
}

// paler mixes a color with this share of white.
func paler(c color.Color, white float64) color.Color {
	r, g, b, _ := c.RGBA()
	mix := func(x uint32) uint8 { return uint8((float64(x)*(1-white) + 0xffff*white) / 0x101) }
	return color.RGBA{mix(r), mix(g), mix(b), 0xff}
}
