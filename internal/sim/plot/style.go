package plot

import (
	"bytes"
	"fmt"
	"html/template"
	"image/color"
	"math"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// The size of a plot, without its legend. It is small, so that the text is legible on a phone.
const (
	width  = 5 * vg.Inch
	height = 2.8 * vg.Inch
	// stackedHeight is the height of each plot in a vertical stack.
	stackedHeight = 2 * vg.Inch
)

// palette has colors that color-blind people can distinguish as well (M. Okabe, K. Ito, "Color
// Universal Design", 2008).
var palette = []color.Color{
	color.RGBA{R: 0, G: 114, B: 178, A: 255},
	color.RGBA{R: 213, G: 94, B: 0, A: 255},
	color.RGBA{R: 0, G: 158, B: 115, A: 255},
	color.RGBA{R: 204, G: 121, B: 167, A: 255},
	color.RGBA{R: 230, G: 159, B: 0, A: 255},
	color.RGBA{R: 86, G: 180, B: 233, A: 255},
}

var (
	ink   = color.Gray{Y: 60}
	faint = color.Gray{Y: 225}
)

func hue(i int) color.Color { return palette[i%len(palette)] }

// canvas returns an empty picture in the common style.
func canvas(x, y string) *plot.Plot {
	plot.DefaultFont = font.Font{Typeface: "Liberation", Variant: "Sans"}
	p := plot.New()
	p.X.Label.Text, p.Y.Label.Text = x, y
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle.Font.Size = 11
		axis.Label.TextStyle.Color = ink
		axis.Label.Padding = 4
		axis.Tick.Label.Font.Size = 10
		axis.Tick.Label.Color = ink
		axis.LineStyle.Color = ink
		axis.LineStyle.Width = 0.75
		axis.Tick.LineStyle.Color = ink
		axis.Tick.Length = 3
		axis.Padding = 0
	}
	p.Legend.TextStyle.Font.Size = 10
	p.Legend.TextStyle.Color = ink
	p.Legend.Padding = 4
	p.Legend.ThumbnailWidth = 18
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = faint, faint
	grid.Vertical.Width, grid.Horizontal.Width = 0.5, 0.5
	p.Add(grid)
	return p
}

// largeCanvas is like canvas, but has larger text. It suits a picture with few labels.
func largeCanvas(x, y string) *plot.Plot {
	p := canvas(x, y)
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle.Font.Size, axis.Tick.Label.Font.Size = 14, 13
	}
	p.Legend.TextStyle.Font.Size = 14
	return p
}

// stroke is a line style.
type stroke struct {
	color  color.Color
	dashed bool
	dots   bool
	band   bool // wide and translucent
}

func (s stroke) line() draw.LineStyle {
	l := draw.LineStyle{Color: s.color, Width: 1.6}
	if s.dashed {
		l.Dashes = []vg.Length{4, 3}
	}
	if s.band {
		c := color.NRGBAModel.Convert(s.color).(color.NRGBA)
		c.A = 110
		l.Color, l.Width = c, 7
	}
	return l
}

func (s stroke) glyph() draw.GlyphStyle {
	return draw.GlyphStyle{Color: s.color, Radius: 2.6, Shape: draw.CircleGlyph{}}
}

// curve adds a line, given as disconnected pieces, and its legend entry.
func curve(p *plot.Plot, name string, pieces []plotter.XYs, s stroke) {
	var shown bool
	for _, xys := range pieces {
		line := &plotter.Line{XYs: xys, LineStyle: s.line()}
		p.Add(line)
		if s.dots || len(xys) == 1 {
			p.Add(&plotter.Scatter{XYs: xys, GlyphStyle: s.glyph()})
		}
		if !shown && name != "" {
			p.Legend.Add(name, line)
			shown = true
		}
	}
}

// svg renders plots in a vertical stack with aligned axes. The legend of the first plot is
// drawn below them.
func svg(plots ...*plot.Plot) []byte {
	legend := plots[0].Legend
	plots[0].Legend = plot.NewLegend()
	legend.Left = true
	room := legend.Rectangle(draw.Canvas{}).Size().Y + 6
	c := vgsvg.NewWith(vgsvg.UseWH(width, max(height, stackedHeight*vg.Length(len(plots)))+room))
	whole := draw.New(c)
	whole.SetColor(color.White) // so that the picture is legible on a dark page
	whole.Fill(whole.Rectangle.Path())
	whole = draw.Crop(whole, 4, -10, 4, -6)
	var rows [][]*plot.Plot
	for _, p := range plots {
		rows = append(rows, []*plot.Plot{p})
	}
	tiles := draw.Tiles{Rows: len(plots), Cols: 1, PadY: 10}
	for i, row := range plot.Align(rows, tiles, draw.Crop(whole, 0, 0, room, 0)) {
		plots[i].Draw(row[0])
	}
	legend.Draw(whole)
	return encodeSVG(c)
}

// encodeSVG returns the SVG text of a canvas, with fallback fonts added for viewers that lack
// Liberation Sans.
func encodeSVG(c *vgsvg.Canvas) []byte {
	var b bytes.Buffer
	_, _ = c.WriteTo(&b) // A bytes.Buffer accepts every write.
	return bytes.ReplaceAll(b.Bytes(), []byte("font-family:Liberation Sans"),
		[]byte("font-family:Liberation Sans,Arial,Helvetica,sans-serif"))
}

// inline removes everything before the svg element, so that the picture can be part of a page.
func inline(svg []byte) template.HTML {
	return template.HTML(svg[bytes.Index(svg, []byte("<svg")):])
}

// percents labels an axis from 0 to 100 %.
func percents(axis *plot.Axis) {
	axis.Min, axis.Max = 0, 1
	var ticks plot.ConstantTicks
	for i := 0; i <= 10; i++ {
		t := plot.Tick{Value: float64(i) / 10}
		if i%2 == 0 {
			t.Label = fmt.Sprintf("%d %%", 10*i)
		}
		ticks = append(ticks, t)
	}
	axis.Tick.Marker = ticks
}

// decades labels a logarithmic axis at each power of ten and, if there is room, at 2 and 5 times
// that.
func decades(axis *plot.Axis, label func(float64) string) {
	axis.Scale = plot.LogScale{}
	var ticks plot.ConstantTicks
	roomy := axis.Max < 150*axis.Min
	for power := 1e-3; power < 1e9; power *= 10 {
		for m := 1; m < 10; m++ {
			t := plot.Tick{Value: power * float64(m)}
			intermediate := m == 2 || m == 5
			if m == 1 || (roomy && intermediate) {
				t.Label = label(t.Value)
			}
			if t.Value >= axis.Min && t.Value <= axis.Max {
				ticks = append(ticks, t)
			}
		}
	}
	axis.Tick.Marker = ticks
}

// steps puts about six ticks at round numbers on an axis that starts at 0.
func steps(axis *plot.Axis, label func(float64) string) {
	span := axis.Max - axis.Min
	step := math.Pow(10, math.Floor(math.Log10(span/4)))
	for _, m := range []float64{1, 2, 2.5, 5, 10} {
		if span/(m*step) <= 7 {
			step *= m
			break
		}
	}
	var ticks plot.ConstantTicks
	for i := math.Ceil(axis.Min/step-1e-9) + 0; i*step <= axis.Max*(1+1e-9); i++ {
		ticks = append(ticks, plot.Tick{Value: i * step, Label: label(i * step)})
	}
	axis.Tick.Marker = ticks
}

// plain formats a number.
func plain(v float64) string { return strconv.FormatFloat(v, 'g', 6, 64) }

// milliseconds formats a duration given in ms.
func milliseconds(ms float64) string {
	if ms >= 1000 {
		return strconv.FormatFloat(ms/1000, 'g', 3, 64) + " s"
	}
	return strconv.FormatFloat(ms, 'g', 3, 64) + " ms"
}

// amount formats a number of bytes.
func amount(bytes float64) string {
	switch {
	case bytes >= 1e6:
		return strconv.FormatFloat(bytes/1e6, 'g', 3, 64) + " MB"
	case bytes >= 1e3:
		return strconv.FormatFloat(bytes/1e3, 'g', 3, 64) + " kB"
	}
	return strconv.FormatFloat(bytes, 'g', 3, 64) + " B"
}
