package plot

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/sim/papers"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
)

// claimPictures draws the figures by which the papers' claims are judged.
var claimPictures = map[papers.Plot]func([]*report.Report) []byte{
	papers.PlotHops:          meanHops,
	papers.PlotJoins:         joining,
	papers.PlotNodeStretch:   nodeStretch,
	papers.PlotLatency:       latency,
	papers.PlotObjectStretch: objectStretch,
	papers.PlotPointers:      pointers,
	papers.PlotSuccess:       success,
	papers.PlotRecovery:      recovery,
	papers.PlotWire:          wire,
}

func meanHops(runs []*report.Report) []byte {
	return bySize(runs, "hops",
		series{"mean", func(r *report.Report) float64 { return r.Lookups.HopsMean }},
		series{"log N, to base 16", papers.Digits})
}

// nodeStretch is the picture of the README, so its labels avoid the project's terms.
func nodeStretch(runs []*report.Report) []byte {
	p := largeCanvas("direct round trip between two nodes", "")
	p.Title.Text, p.Title.Padding = "Round trip through the overlay ÷ direct one", 8
	p.Title.TextStyle.Font.Size, p.Title.TextStyle.Color = 14, ink
	byDistance(p, "random neighbors", runs[1].Lookups.StretchByDistance, p50, 1)
	byDistance(p, "nearest neighbors (tapestry)", runs[0].Lookups.StretchByDistance, p50, 0)
	p.Y.Min, p.Y.Max = 0.8, max(p.Y.Max*1.3, 2)
	decades(&p.Y, func(v float64) string { return plain(v) + "×" })
	return svg(p)
}

func objectStretch(runs []*report.Report) []byte {
	p := largeCanvas("RTT to the server", "median stretch")
	byDistance(p, "at-most-once messages", runs[0].Locates.StretchOnceByDistance, p50, 1)
	byDistance(p, "raced messages", runs[0].Locates.StretchByDistance, p50, 0)
	bound(p, "the paper's bound for far objects", papers.ObjectStretch)
	steps(&p.Y, plain)
	return svg(p)
}

func pointers(runs []*report.Report) []byte {
	p := largeCanvas("RTT to the server", "p90 stretch")
	byDistance(p, "without additional pointers", runs[1].Locates.StretchOnceByDistance, p90, 1)
	byDistance(p, "with them", runs[0].Locates.StretchOnceByDistance, p90, 0)
	p.Y.Min, p.Y.Max = 0, max(p.Y.Max*1.08, 1)
	steps(&p.Y, plain)
	return svg(p)
}

// wire draws the traffic with QUIC by its cause.
func wire(runs []*report.Report) []byte {
	p, w := canvas("", "sent per node and second"), runs[0].Traffic.Wire
	values := []float64{w.BytesPerNodeS, w.Handshakes, w.Data, w.FailedDials, w.Retransmissions, w.Acks + w.KeepAlives}
	var xys plotter.XYs
	for x, v := range values {
		xys = append(xys, plotter.XY{X: float64(x), Y: v})
	}
	p.Add(&bars{xys: xys, color: hue(0)})
	p.NominalX("total", "hand-\nshakes", "data", "failed\ndials", "retrans-\nmissions", "other")
	p.X.Min, p.X.Max, p.Y.Max = -0.6, float64(len(values))-0.4, w.BytesPerNodeS
	p.X.Padding, p.Y.Padding = 0, 0
	bound(p, fmt.Sprintf("Bamboo's total: %d B", papers.ChurnBytes), papers.ChurnBytes)
	steps(&p.Y, amount)
	return svg(p)
}

func p50(b report.Bin) float64 { return b.P50 }
func p90(b report.Bin) float64 { return b.P90 }

// byDistance draws a quantile of the stretch, in color number i.
func byDistance(p *plot.Plot, name string, bins []report.Bin, quantile func(report.Bin) float64, i int) {
	var xys plotter.XYs
	for x, b := range bins {
		if b.Count > 0 {
			xys = append(xys, plotter.XY{X: float64(x), Y: quantile(b)})
		}
	}
	curve(p, name, pieces(xys), stroke{color: hue(i), dots: true})
	p.X.Min, p.X.Max = -0.4, float64(len(bins))-0.6
	p.X.Tick.Marker = distances(bins)
}

// bound draws a paper's figure across the plot, and scales the vertical axis from 0.
func bound(p *plot.Plot, name string, y float64) {
	curve(p, name, pieces(plotter.XYs{{X: p.X.Min, Y: y}, {X: p.X.Max, Y: y}}), stroke{color: ink, dashed: true})
	p.Y.Min, p.Y.Max = 0, p.Y.Max*1.08
}
