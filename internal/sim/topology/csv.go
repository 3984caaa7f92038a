package topology

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/tapestry-dolr/tapestry/internal/input"
)

// Table is a CSV-like file, as saved by spreadsheets and scripts.
type Table struct {
	file      string
	text      string
	separator rune
	quoted    bool     // each whole line is in quotes
	first     int      // line number of the header, or of the first row if there is no header
	columns   []string // the columns that the caller asked for
	at        []int    // the position of each of those columns
	decimal   byte     // decimal mark: '.' or ','; 0 if it cannot be inferred
}

// Row is one row of a table. It is valid until the next row is read.
type Row struct {
	Line  int
	Cells []string // in the order in which the caller named the columns
	table *Table
}

// ParseTable reads a table. If columns are given, it looks for a header with those names, in any
// order and letter case, and skips other columns. Without columns, each row has all of its cells,
// and the table begins at the first row of numbers. file is the name of the table in errors.
func ParseTable(file string, r io.Reader, columns ...string) (*Table, error) {
	b, err := io.ReadAll(io.LimitReader(input.NewReader(r), maxTable+1))
	t := &Table{file: file, text: tidy(string(b)), columns: columns, first: 1}
	if err != nil {
		return nil, t.bad(1+strings.Count(t.text, "\n"), "%v, want a whole file", err)
	}
	if len(b) > maxTable {
		return nil, t.bad(1, "the table is larger than %d MiB", maxTable>>20)
	}
	if strings.HasPrefix(t.text, "PK\x03\x04") || strings.HasPrefix(t.text, "\uFFFD\uFFFD\x11\uFFFD") {
		return nil, t.bad(1, "this is a spreadsheet, want CSV: save it as \"CSV UTF-8\"")
	}
	if err := t.begin(); err != nil {
		return nil, err
	}
	return t, t.findDecimal()
}

// afterQuote matches spaces after a quoted cell at the end of a line, which encoding/csv rejects.
var afterQuote = regexp.MustCompile(`" [ \t]*\n`)

// separators are tried in this order. The comma comes late, because it may be part of a number.
var separators = []rune{'\t', ';', ',', '|', ' '}

// maxTable is the maximum size of a table in bytes, chosen to fit in a typical computer's memory.
const maxTable = 1 << 30

// titleLines is the maximum number of lines before the header or the first row of numbers.
const titleLines = 50

// begin finds the separator, and the line at which the table begins.
func (t *Table) begin() error {
	for _, quoted := range []bool{false, true} {
		for _, separator := range separators {
			t.separator, t.quoted = separator, quoted
			seen := 0
			for record, err := range t.records() {
				if seen++; err != nil || seen > titleLines {
					break
				}
				if found, err := t.isFirst(record); found || err != nil {
					t.first = record.Line
					return err
				}
			}
		}
	}
	t.separator, t.quoted = ',', false
	if len(t.columns) == 0 {
		return nil // the caller reports what is wrong with the rows
	}
	first := ""
	for line := range strings.Lines(t.text) {
		if first = strings.TrimSpace(line); first != "" {
			break
		}
	}
	return t.bad(1, "header is %s, want %q", input.Excerpt(first), strings.Join(t.columns, ","))
}

// isFirst reports whether the table begins with record. If columns are named, that is the header,
// otherwise the first row of numbers.
func (t *Table) isFirst(record Row) (bool, error) {
	if len(t.columns) == 0 {
		numbers, others := 0, 0
		for i, cell := range record.Cells {
			if IsNumber(cell) {
				numbers++
			} else if i > 0 && !IsMissing(cell) { // a row may begin with a name
				others++
			}
		}
		return numbers > others && len(record.Cells) > 1, nil
	}
	t.at = nil
	for _, want := range t.columns {
		at := -1
		for i, cell := range record.Cells {
			switch {
			case columnName(cell) != columnName(want):
			case at >= 0:
				return false, t.bad(record.Line, "two columns are named %q, want one", want)
			default:
				at = i
			}
		}
		if at < 0 {
			return false, nil
		}
		t.at = append(t.at, at)
	}
	return true, nil
}

// columnName normalizes a column name, so that "Start (s)" matches start_s.
func columnName(cell string) string {
	words := strings.FieldsFunc(strings.ToLower(cell), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return strings.Join(words, "_")
}

// records returns all rows from line first on, with all their cells. Empty lines, and lines that
// begin with #, are skipped. Rows of empty cells are not.
func (t *Table) records() iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		text, skipped := t.text, 0
		for ; skipped < t.first-1; skipped++ {
			_, text, _ = strings.Cut(text, "\n")
		}
		r := csv.NewReader(strings.NewReader(text))
		r.Comma, r.Comment, r.FieldsPerRecord, r.ReuseRecord = t.separator, '#', -1, true
		r.TrimLeadingSpace = t.separator != '\t'
		for {
			cells, err := r.Read()
			if errors.Is(err, io.EOF) {
				return
			}
			var wrong *csv.ParseError
			if errors.As(err, &wrong) {
				yield(Row{}, t.bad(skipped+wrong.Line, "%v", wrong.Err))
				return
			}
			line, _ := r.FieldPos(0)
			if t.quoted && len(cells) == 1 {
				cells = strings.Split(cells[0], string(t.separator))
			}
			for i := range cells {
				cells[i] = strings.TrimSpace(cells[i])
			}
			if !yield(Row{Line: skipped + line, Cells: cells, table: t}, nil) {
				return
			}
		}
	}
}

// Rows returns the rows below the header. In a table with named columns, it skips rows of empty
// cells and repeated headers. An error ends the table.
func (t *Table) Rows() iter.Seq2[Row, error] {
	if len(t.columns) == 0 {
		return t.records()
	}
	return func(yield func(Row, error) bool) {
		picked := make([]string, len(t.columns))
		for row, err := range t.records() {
			if err != nil {
				yield(row, err)
				return
			}
			if row.Blank() || t.isHeader(row) {
				continue
			}
			for i, at := range t.at {
				if at >= len(row.Cells) {
					yield(row, t.bad(row.Line, "%d fields, want %s", len(row.Cells), strings.Join(t.columns, ",")))
					return
				}
				picked[i] = row.Cells[at]
			}
			row.Cells = picked
			if !yield(row, nil) {
				return
			}
		}
	}
}

func (t *Table) isHeader(row Row) bool {
	for i, at := range t.at {
		if at >= len(row.Cells) || columnName(row.Cells[at]) != columnName(t.columns[i]) {
			return false
		}
	}
	return true
}

// tidy removes text that encoding/csv would reject, without changing any cell.
func tidy(text string) string {
	return afterQuote.ReplaceAllString(input.Unfenced(input.Visible(text)), "\"\n")
}

// End returns the end of the table, for errors that concern no single row.
func (t *Table) End() Row {
	lines := strings.Count(t.text, "\n")
	if !strings.HasSuffix(t.text, "\n") && t.text != "" {
		lines++
	}
	return Row{Line: lines + 1, table: t}
}

// Blank reports whether all cells of the row are empty.
func (r Row) Blank() bool {
	return !slices.ContainsFunc(r.Cells, func(cell string) bool { return cell != "" })
}

// Errorf returns an error that names the file and the line of the row.
func (r Row) Errorf(format string, args ...any) error { return r.table.bad(r.Line, format, args...) }

func (t *Table) bad(line int, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", t.file, line, fmt.Sprintf(format, args...))
}
