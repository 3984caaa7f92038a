package plot

import (
	"cmp"
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// picture is one of the pictures on the page.
type picture struct {
	Name    string
	Title   string
	Caption string
	SVG     template.HTML
	// draw returns nil if the runs have no data for this picture.
	draw func([]*report.Report) []byte
}

var pictures = []picture{
	{Name: "success", Title: "Success", draw: success,
		Caption: "Key lookups that reached the true root, and object lookups that found a server, by start time."},
	{Name: "traffic", Title: "Traffic", draw: traffic,
		Caption: "Mean bytes sent per live node and second, including packet headers."},
	{Name: "recovery", Title: "Periodic and reactive recovery", draw: recovery,
		Caption: "Key lookups that reached the true root, and the offered traffic, including packets that a full uplink dropped."},
	{Name: "nodes", Title: "Live nodes", draw: population,
		Caption: "Number of running nodes."},
	{Name: "latency", Title: "Latency", draw: latency,
		Caption: "Cumulative distribution of the time until the first response."},
	{Name: "stretch", Title: "Stretch by distance", draw: stretch,
		Caption: "Delay of a raced message to an object, divided by the direct delay to its nearest replica. " +
			"Without objects, the latency of a key lookup divided by the RTT to its root. 1 is ideal."},
	{Name: "hops", Title: "Hops", draw: hops,
		Caption: "Distribution of the hop counts of key lookups."},
	{Name: "joining", Title: "Join cost by overlay size", draw: joining,
		Caption: "Mean traffic caused by one join. A straight line means growth like log N."},
}

// named returns the legend label of a line: what, prefixed with the name of run i if there are
// several runs.
func named(runs []*report.Report, i int, what string) string {
	if len(runs) == 1 {
		return what
	}
	parts := []string{runs[i].Label}
	if runs[i].Label == "" {
		parts = append([]string{runs[i].Protocol}, apart(runs, i)...)
	}
	if what != "" {
		parts = append(parts, what)
	}
	return strings.Join(parts, ", ")
}

// apart lists what distinguishes a run from others of the same protocol.
func apart(runs []*report.Report, i int) (parts []string) {
	single := true
	var transport, sessions, recovery bool
	for j, r := range runs {
		if j != i && r.Protocol == runs[i].Protocol {
			single = false
			transport = transport || r.Transport != runs[i].Transport
			sessions = sessions || r.Sessions() != runs[i].Sessions()
			recovery = recovery || r.Recovery != runs[i].Recovery
		}
	}
	if transport {
		parts = append(parts, runs[i].Transport)
	}
	if sessions {
		parts = append(parts, "sessions "+runs[i].Sessions())
	}
	if recovery {
		parts = append(parts, runs[i].Recovery)
	}
	if !single && len(parts) == 0 {
		parts = append(parts, fmt.Sprintf("%d nodes, seed %d", runs[i].Nodes, runs[i].Seed))
	}
	return parts
}

// overTime returns the timeline as lines, with gaps where there is no value. The value of the last
// window extends to the end of the run.
func overTime(r *report.Report, value func(report.Window) (float64, bool)) (pieces []plotter.XYs) {
	open := false
	for _, w := range r.Timeline {
		v, ok := value(w)
		if ok && !open {
			pieces = append(pieces, nil)
		}
		open = ok
		if ok {
			last := &pieces[len(pieces)-1]
			*last = append(*last, plotter.XY{X: w.FromS, Y: v})
		}
	}
	if open {
		last := &pieces[len(pieces)-1]
		end := (*last)[len(*last)-1]
		*last = append(*last, plotter.XY{X: max(end.X, r.VirtualS), Y: end.Y})
	}
	return pieces
}

const timeAxis = "virtual time in s"

// times scales the time axis up to the end of the longest run.
func times(p *plot.Plot, runs []*report.Report) {
	p.X.Min, p.X.Max = 0, 1
	for _, r := range runs {
		p.X.Max = max(p.X.Max, r.VirtualS)
	}
	steps(&p.X, plain)
}

func success(runs []*report.Report) []byte {
	p := canvas(timeAxis, "success")
	any := false
	for i, r := range runs {
		lookups := answering(r)
		locates := overTime(r, func(w report.Window) (float64, bool) { return w.LocateSuccess, w.Locates > 0 })
		any = any || len(lookups)+len(locates) > 0
		// Both are often at 100 %, where the band shows on either side of the line.
		curve(p, named(runs, i, "keys"), lookups, stroke{color: hue(i), band: len(locates) > 0})
		curve(p, named(runs, i, "objects"), locates, objectStroke(runs, i))
	}
	if !any {
		return nil
	}
	percents(&p.Y)
	p.Y.Max = 1.025 // so that a line at 100 % is fully visible
	times(p, runs)
	return svg(p)
}

func traffic(runs []*report.Report) []byte {
	p := canvas(timeAxis, "sent per node and second")
	top := 0.0
	for i, r := range runs {
		sent, most := sending(r)
		top = max(top, most)
		curve(p, named(runs, i, ""), sent, stroke{color: hue(i)})
	}
	if top == 0 {
		return nil
	}
	p.Y.Min, p.Y.Max = 0, top*1.08
	steps(&p.Y, amount)
	times(p, runs)
	return svg(p)
}

// sending returns the time series of bytes sent per node and second, and its maximum.
func sending(r *report.Report) (pieces []plotter.XYs, most float64) {
	pieces = overTime(r, func(w report.Window) (float64, bool) {
		v := w.BytesPerS / math.Max(1, float64(w.Live))
		most = max(most, v)
		return v, w.Live > 0
	})
	return pieces, most
}

// answering returns the time series of the fraction of lookups answered by the true root.
func answering(r *report.Report) []plotter.XYs {
	return overTime(r, func(w report.Window) (float64, bool) { return w.LookupSuccess, w.Lookups > 0 })
}

func population(runs []*report.Report) []byte {
	p := canvas(timeAxis, "live nodes")
	low, high := math.MaxInt, 0
	for i, r := range runs {
		curve(p, named(runs, i, ""), overTime(r, func(w report.Window) (float64, bool) {
			low, high = min(low, w.Live), max(high, w.Live)
			return float64(w.Live), true
		}), stroke{color: hue(i)})
	}
	if low >= high { // the population never changed
		return nil
	}
	p.Y.Min, p.Y.Max = 0, float64(high)*1.08
	steps(&p.Y, plain)
	times(p, runs)
	return svg(p)
}

func latency(runs []*report.Report) []byte {
	p := canvas("latency", "completed lookups")
	p.X.Min, p.X.Max = math.Inf(1), 1
	for i, r := range runs {
		distribution(p, named(runs, i, "objects"), r.Locates.FirstAnswerQuantilesMs, objectStroke(runs, i))
		distribution(p, named(runs, i, "keys"), r.Lookups.LatencyQuantilesMs, stroke{color: hue(i)})
	}
	if math.IsInf(p.X.Min, 1) {
		return nil
	}
	p.X.Max *= 1.05
	percents(&p.Y)
	p.Y.Max = 1.01
	decades(&p.X, milliseconds)
	return svg(p)
}

// shortest is the minimum plotted latency in ms. Lower values are clamped to it.
const shortest = 0.5

// distribution plots latency quantiles as a cumulative distribution.
func distribution(p *plot.Plot, name string, quantiles []float64, s stroke) {
	var xys plotter.XYs
	for i, ms := range quantiles {
		x := max(ms, shortest)
		xys = append(xys, plotter.XY{X: x, Y: float64(i) / float64(len(quantiles)-1)})
		p.X.Min, p.X.Max = min(p.X.Min, x), max(p.X.Max, x)
	}
	if len(xys) > 1 {
		curve(p, name, []plotter.XYs{xys}, s)
	}
}

// bins returns a run's stretch by distance: for locates if there were any, otherwise for lookups.
func bins(r *report.Report) []report.Bin {
	for _, b := range r.Locates.StretchByDistance {
		if b.Count > 0 {
			return r.Locates.StretchByDistance
		}
	}
	return r.Lookups.StretchByDistance
}

func stretch(runs []*report.Report) []byte {
	p := canvas("RTT to the target", "stretch")
	top, drawn := 1.0, 0
	for i, r := range runs {
		var half, most plotter.XYs
		for x, b := range bins(r) {
			if b.Count > 0 {
				half = append(half, plotter.XY{X: float64(x), Y: max(b.P50, shortest)})
				most = append(most, plotter.XY{X: float64(x), Y: max(b.P90, shortest)})
				top = max(top, b.P90, b.P50)
			}
		}
		drawn += len(half)
		curve(p, named(runs, i, "p90"), pieces(most), stroke{color: hue(i), dashed: true, dots: true})
		curve(p, named(runs, i, "p50"), pieces(half), stroke{color: hue(i), dots: true})
	}
	if drawn == 0 {
		return nil
	}
	longest := 0
	for i, r := range runs {
		if len(bins(r)) > len(bins(runs[longest])) {
			longest = i
		}
	}
	ideal(p, float64(len(bins(runs[longest])))-0.6)
	p.X.Tick.Marker = distances(bins(runs[longest]))
	p.Y.Min, p.Y.Max = 0, top*1.08
	if top > 8 {
		p.Y.Min = 0.7
		decades(&p.Y, plain)
	} else {
		steps(&p.Y, plain)
	}
	return svg(p)
}

func pieces(xys plotter.XYs) []plotter.XYs {
	if len(xys) == 0 {
		return nil
	}
	return []plotter.XYs{xys}
}

// ideal draws a line at stretch 1, the least possible.
func ideal(p *plot.Plot, to float64) {
	p.Add(&plotter.Line{
		XYs:   plotter.XYs{{X: -0.4, Y: 1}, {X: to, Y: 1}},
		Color: ink, Width: 0.75,
	})
	p.X.Min, p.X.Max = -0.4, to
}

// distances labels each bin with its range.
func distances(bins []report.Bin) (ticks plot.ConstantTicks) {
	for x, b := range bins {
		label := fmt.Sprintf("%g–%g ms", b.FromMs, b.ToMs)
		switch {
		case b.ToMs == 0:
			label = fmt.Sprintf("from %g ms", b.FromMs)
		case b.FromMs == 0:
			label = fmt.Sprintf("below %g ms", b.ToMs)
		}
		ticks = append(ticks, plot.Tick{Value: float64(x), Label: label})
	}
	return ticks
}

func hops(runs []*report.Report) []byte {
	p := canvas("hops", "share of lookups")
	top, most := 0.0, 0
	for i, r := range runs {
		sum := 0
		for _, n := range r.Lookups.HopsHistogram {
			sum += n
		}
		var xys plotter.XYs
		for x, n := range r.Lookups.HopsHistogram {
			share := float64(n) / math.Max(1, float64(sum))
			xys = append(xys, plotter.XY{X: float64(x), Y: share})
			if n > 0 {
				top, most = max(top, share), max(most, x)
			}
		}
		switch {
		case sum == 0:
		case len(runs) == 1:
			p.Add(&bars{xys: xys, color: hue(i)})
		default:
			curve(p, named(runs, i, ""), pieces(xys), stroke{color: hue(i), dots: true})
		}
	}
	if top == 0 {
		return nil
	}
	percents(&p.Y)
	p.Y.Max = min(1.01, top*1.1)
	p.X.Min, p.X.Max = -0.6, float64(most)+0.6
	var ticks plot.ConstantTicks
	for x := range most + 1 {
		ticks = append(ticks, plot.Tick{Value: float64(x), Label: fmt.Sprint(x)})
	}
	p.X.Tick.Marker = ticks
	return svg(p)
}

// joining draws the cost of a join by the size of the overlay.
func joining(runs []*report.Report) []byte {
	runs = slices.DeleteFunc(slices.Clone(runs), func(r *report.Report) bool { return r.Joins.Total == 0 || r.Nodes == 0 })
	frames := series{"frames", func(r *report.Report) float64 { return r.Joins.BytesMean / 1e3 }}
	total := series{"with QUIC handshakes", func(r *report.Report) float64 { return (r.Joins.BytesMean + r.Joins.HandshakeBytesMean) / 1e3 }}
	if slices.ContainsFunc(runs, func(r *report.Report) bool { return r.Joins.HandshakeBytesMean == 0 }) {
		return bySize(runs, "kB per join", frames) // The reports of models lack the total.
	}
	return bySize(runs, "kB per join", total, frames)
}

// series is a named figure of each run.
type series struct {
	name  string
	value func(*report.Report) float64
}

// bySize draws figures by the size of the overlay.
func bySize(runs []*report.Report, y string, all ...series) []byte {
	runs = slices.SortedStableFunc(slices.Values(runs), func(a, b *report.Report) int { return cmp.Compare(a.Nodes, b.Nodes) })
	if len(runs) == 0 || runs[0].Nodes == runs[len(runs)-1].Nodes { // a line needs at least two sizes
		return nil
	}
	p := canvas("nodes", y)
	for i, s := range all {
		var xys plotter.XYs
		for _, r := range runs {
			xys = append(xys, plotter.XY{X: float64(r.Nodes), Y: s.value(r)})
		}
		curve(p, s.name, pieces(xys), stroke{color: hue(i), dots: true})
	}
	p.Y.Min, p.Y.Max = 0, p.Y.Max*1.08
	steps(&p.Y, plain)
	p.X.Min, p.X.Max = p.X.Min/1.2, p.X.Max*1.2
	decades(&p.X, plain)
	return svg(p)
}

// objectStroke returns the stroke that tells the object lookups of run i from its key lookups.
func objectStroke(runs []*report.Report, i int) stroke {
	if len(runs) == 1 {
		return stroke{color: hue(1)}
	}
	return stroke{color: hue(i), dashed: true}
}
