package simcmd

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// column is a table column that shows one value per run.
type column struct {
	name string
	cell func(r *report.Report) string
}

// reportTable writes one row per run. If the terminal is too narrow, it splits the table and
// repeats the first columns, which identify the run, in each part.
func reportTable(ui *termui.UI, w io.Writer, columns []column, first int, reports []report.Report) {
	about, used := columns[:first], 0
	for _, col := range about {
		used += col.width(reports)
	}
	now, left := slices.Clone(about), ui.Columns()-used
	for _, col := range columns[first:] {
		if width := col.width(reports); len(now) > first && ui.Columns() > 0 && width > left {
			writeReports(w, now, reports)
			fmt.Fprintln(w)
			now, left = slices.Clone(about), ui.Columns()-used
		}
		now, left = append(now, col), left-col.width(reports)
	}
	writeReports(w, now, reports)
}

// width returns the column's width on a terminal, including the gap after it.
func (c column) width(reports []report.Report) int {
	widest := utf8.RuneCountInString(c.name)
	for i := range reports {
		widest = max(widest, utf8.RuneCountInString(c.cell(&reports[i])))
	}
	return widest + termui.ColumnGap
}

func writeReports(w io.Writer, columns []column, reports []report.Report) {
	var names []string
	for _, col := range columns {
		names = append(names, col.name)
	}
	termui.Row(w, termui.Cells(strings.Join(names, "\t")))
	for i := range reports {
		var values []string
		for _, col := range columns {
			values = append(values, col.cell(&reports[i]))
		}
		termui.Row(w, termui.Cells(strings.Join(values, "\t")))
	}
}
