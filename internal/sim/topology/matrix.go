package topology

import (
	"slices"
	"time"
)

// maxRTT is the largest RTT in ms that a file may contain. A value above ten minutes must be a
// mistake.
const maxRTT = 600_000

// missing marks a pair that was not measured.
const missing = -1

// Matrix is a network given by measured RTTs between all pairs of hosts.
type Matrix struct {
	hosts int
	rtt   []int32 // in µs, row by row; 0 on the diagonal
}

// LoadMatrix reads N lines with N round trips in ms. The row is the source. The diagonal is
// ignored.
//
// An empty field means that the pair was not measured in this direction: the other direction is
// used instead. If that is missing too, LoadMatrix refuses the file, because it must not invent a
// delay. Hosts may have names or numbers above the columns and before the rows. If rows and columns
// have names in common, they are paired by name, and otherwise by position.
func LoadMatrix(path string) (*Matrix, error) {
	t, err := readTable(path, "latency matrix")
	if err != nil {
		return nil, err
	}
	g, err := readGrid(t)
	if err != nil {
		return nil, err
	}
	if err := g.sortRows(t.above); err != nil {
		return nil, err
	}
	g.trim(t.above != nil)
	return g.matrix()
}

// grid is a matrix as read from the file, possibly with labels and empty rows or columns.
type grid struct {
	rows   []gridRow
	end    Row  // the last row, for errors about the whole file
	corner bool // the first field is empty
	named  bool // each row begins with the name of the host
}

// gridRow is one row of RTTs in µs, with its position in the file for error messages.
type gridRow struct {
	at     Row
	name   string // the label as columnName returns it, if the grid is named
	before int    // number of leading fields that were skipped
	rtt    []int32
}

// field returns the 1-based field number in the file of rtt[i].
func (r gridRow) field(i int) int { return r.before + i + 1 }

// measured reports whether at least one value is present.
func measured(values []int32) bool {
	return slices.ContainsFunc(values, func(v int32) bool { return v != missing })
}

func readGrid(t *Table) (*grid, error) {
	g := &grid{end: t.End()}
	for row, err := range t.Rows() {
		if err != nil {
			return nil, err
		}
		if first := row.Cells[0]; len(g.rows) == 0 {
			g.corner = first == ""
			g.named = !isMissing(first) && !isNumber(first)
		}
		r := gridRow{at: row}
		r.at.Cells = nil // the reader reuses the slice for the next row
		if g.named && len(row.Cells) > 1 {
			r.before, r.name = 1, columnName(row.Cells[0])
		}
		r.rtt = make([]int32, 0, len(row.Cells)-r.before)
		for i := r.before; i < len(row.Cells); i++ {
			if isMissing(row.Cells[i]) {
				r.rtt = append(r.rtt, missing)
				continue
			}
			ms, err := row.Number(i, 0, maxRTT)
			if err != nil {
				return nil, err
			}
			r.rtt = append(r.rtt, int32(ms*1000+0.5))
		}
		g.rows = append(g.rows, r)
	}
	return g, nil
}

// sortRows puts the rows in the order of the columns' labels, if any of those names a row.
func (g *grid) sortRows(labels []string) error {
	rest := g.rows
	rowOf := func(label string) int {
		name := columnName(label)
		return slices.IndexFunc(rest, func(r gridRow) bool { return r.name == name && name != "" })
	}
	if !slices.ContainsFunc(labels, func(l string) bool { return rowOf(l) >= 0 }) || len(labels) < len(rest[0].rtt) {
		return nil
	}
	if len(labels) > len(rest[0].rtt) || rowOf(labels[0]) < 0 { // It is above the names of the rows.
		labels = labels[1:]
	}
	var sorted []gridRow
	rest = slices.Clone(rest)
	for i, label := range labels {
		if at := rowOf(label); at >= 0 {
			sorted = append(sorted, rest[at])
			rest = slices.Delete(rest, at, at+1)
		} else if measured(g.column(i)) {
			return g.end.Errorf("the column %q has no row of that name: delete it, or add the row", label)
		}
	}
	if i := slices.IndexFunc(rest, func(r gridRow) bool { return measured(r.rtt) }); i >= 0 {
		return rest[i].at.Errorf("the row %q has no column of that name: delete it, or add the column", rest[i].name)
	}
	g.rows = sorted
	return nil
}

// trim removes the host numbers and the empty rows and columns that spreadsheets and other tools
// add around a matrix.
func (g *grid) trim(hasHeader bool) {
	if len(g.rows) > 3 && g.corner && countsUp(g.rows[0].rtt[1:]) && countsUp(g.column(0)[1:]) {
		g.rows = g.rows[1:]
		g.cutFirst()
	}
	for last := len(g.rows) - 1; last > 0 && !measured(g.rows[last].rtt) && !measured(g.column(last)); last-- {
		g.rows = g.rows[:last]
	}
	if len(g.rows) < 2 {
		return
	}
	if width := len(g.rows[0].rtt); len(g.rows) > width {
		g.rows = slices.DeleteFunc(g.rows, func(r gridRow) bool { return !measured(r.rtt) })
	} else if width == len(g.rows)+1 && countsUp(g.column(0)) && (hasHeader || g.zeros(1)) {
		g.cutFirst()
	}
	for i, r := range g.rows {
		for last := len(r.rtt) - 1; last >= len(g.rows) && r.rtt[last] == missing; last-- {
			g.rows[i].rtt = r.rtt[:last]
		}
	}
}

// zeros reports whether the diagonal is all zeros, assuming that the matrix begins at column first.
func (g *grid) zeros(first int) bool {
	for i, r := range g.rows {
		if first+i >= len(r.rtt) || r.rtt[first+i] > 0 {
			return false
		}
	}
	return true
}

// column returns field i of all rows, or missing where a row is shorter.
func (g *grid) column(i int) []int32 {
	var all []int32
	for _, r := range g.rows {
		if i < len(r.rtt) {
			all = append(all, r.rtt[i])
		} else {
			all = append(all, missing)
		}
	}
	return all
}

// cutFirst removes the first column.
func (g *grid) cutFirst() {
	for i, r := range g.rows {
		if len(r.rtt) > 0 {
			g.rows[i].rtt, g.rows[i].before = r.rtt[1:], r.before+1
		}
	}
}

// countsUp reports whether values are consecutive host numbers starting at 0 or 1. The values were
// parsed as RTTs, so they are scaled by 1000.
func countsUp(values []int32) bool {
	for i, v := range values {
		if v != values[0]+int32(i)*1000 {
			return false
		}
	}
	return len(values) > 1 && (values[0] == 0 || values[0] == 1000)
}

// matrix validates the trimmed grid and converts it to a Matrix. A missing RTT is taken from the
// opposite direction.
func (g *grid) matrix() (*Matrix, error) {
	hosts := 0
	if len(g.rows) > 0 {
		hosts = len(g.rows[0].rtt)
	}
	for i, r := range g.rows {
		if len(r.rtt) != hosts || i == hosts {
			return nil, r.at.Errorf("row %d has %d fields, want %d rows of %d", i+1, len(r.rtt), hosts, hosts)
		}
	}
	if len(g.rows) != hosts || hosts < 2 {
		return nil, g.end.Errorf("ends after %d rows, want as many as columns (%d), and at least 2", len(g.rows), hosts)
	}
	m := &Matrix{hosts: hosts, rtt: make([]int32, 0, hosts*hosts)}
	for a, r := range g.rows {
		for b, v := range r.rtt {
			switch back := g.rows[b].rtt[a]; {
			case a == b:
				v = 0
			case v == missing && back == missing:
				return nil, r.at.Errorf("field %d is empty, and so is field %d of line %d: want one of the two measured",
					r.field(b), g.rows[b].field(a), g.rows[b].at.Line)
			case v == missing:
				v = back
			}
			m.rtt = append(m.rtt, v)
		}
	}
	return m, nil
}

// Hosts returns the number of rows.
func (m *Matrix) Hosts() int { return m.hosts }

// OneWay returns half the RTT measured from host a to host b.
func (m *Matrix) OneWay(a, b int) time.Duration {
	return time.Duration(m.rtt[a*m.hosts+b]) * (time.Microsecond / 2)
}
