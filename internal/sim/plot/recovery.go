package plot

import (
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
)

// recovery compares runs with different table repair modes. It plots lookup success above traffic,
// on the same time axis.
func recovery(runs []*report.Report) []byte {
	var repaired []*report.Report
	differ := false
	for _, r := range runs {
		if r.Recovery != "" {
			repaired = append(repaired, r)
			differ = differ || r.Recovery != repaired[0].Recovery
		}
	}
	if !differ {
		return nil
	}
	above, below := canvas("", "correct lookups"), canvas(timeAxis, "frames per node and second")
	top := 0.0
	for i, r := range repaired {
		curve(above, named(repaired, i, ""), answering(r), stroke{color: hue(i)})
		sent, most := sending(r)
		top = max(top, most)
		curve(below, "", sent, stroke{color: hue(i)})
	}
	times(above, repaired)
	times(below, repaired)
	percents(&above.Y)
	above.Y.Max = 1.01
	below.Y.Min, below.Y.Max = 0, max(top*1.08, 1)
	uplink(above, below, repaired)
	steps(&below.Y, amount)
	return svg(above, below)
}

// uplink marks the capacity of the uplinks, if it is the same in all runs and near their traffic.
func uplink(above, below *plot.Plot, runs []*report.Report) {
	for _, r := range runs {
		if r.BandwidthBitS == 0 || r.BandwidthBitS/8 > 3*below.Y.Max || r.BandwidthBitS != runs[0].BandwidthBitS {
			return
		}
	}
	most := runs[0].BandwidthBitS / 8
	line := &plotter.Line{
		XYs:       plotter.XYs{{X: below.X.Min, Y: most}, {X: below.X.Max, Y: most}},
		LineStyle: stroke{color: ink, dashed: true}.line(),
	}
	below.Add(line)
	below.Y.Max = max(below.Y.Max, most*1.08)
	above.Legend.Add("uplink capacity for frames", line)
}
