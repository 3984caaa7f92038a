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

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// A Table is a parsed CSV-like file, as saved by a spreadsheet or a script. Columns may be in any
// order. All common separators, decimal commas and title lines above the header are accepted.
type Table struct {
	file      string
	text      string
	separator rune
	quoted    bool     // each line is enclosed in quotes as a whole
	firstLine int      // line number of the header, or of the first row if there is no header
	above     []string // cells of the row before firstLine
	columns   []string // names of the requested columns
	indexes   []int    // index of each requested column in the file
	decimal   byte     // decimal mark, '.' or ','; 0 if the numbers are ambiguous
}

// Row is one row of a table. It is valid until the next row is read.
type Row struct {
	Line  int
	Cells []string // in the order of the requested columns
	table *Table
}

// ParseTable reads a table. If columns are given, it looks for a header with those names, in any
// order and letter case, and ignores other columns. Otherwise rows contain all cells, and the table
// starts at the first row of numbers. file is the name used in error messages.
func ParseTable(file string, r io.Reader, columns ...string) (*Table, error) {
	b, err := io.ReadAll(io.LimitReader(input.NewReader(r), maxTableSize+1))
	t := &Table{file: file, text: sanitize(string(b)), columns: columns, firstLine: 1}
	if err != nil {
		return nil, t.errorAt(1+strings.Count(t.text, "\n"), "%v, want a whole file", err)
	}
	if len(b) > maxTableSize {
		return nil, t.errorAt(1, "the table is larger than %d MiB", maxTableSize>>20)
	}
	if strings.HasPrefix(t.text, "PK\x03\x04") || strings.HasPrefix(t.text, "\uFFFD\uFFFD\x11\uFFFD") {
		return nil, t.errorAt(1, "this is a spreadsheet, want CSV: save it as \"CSV UTF-8\"")
	}
	if err := input.CheckFile(file, t.text); err != nil {
		return nil, err
	}
	if err := t.findStart(); err != nil {
		return nil, err
	}
	return t, t.detectDecimalMark()
}

// afterQuote matches trailing spaces after a line's last quoted cell, which encoding/csv rejects.
var afterQuote = regexp.MustCompile(`" [ \t]*\n`)

// separators are tried in this order. The comma follows tab and semicolon, because it may also be a
// decimal mark.
var separators = []rune{'\t', ';', ',', '|', ' '}

// maxTableSize is the maximum size of a table in bytes, chosen to fit in a typical computer's
// memory.
const maxTableSize = 1 << 30

// maxTitleLines is the maximum number of lines searched for the header or the first row of numbers.
const maxTitleLines = 50

// findStart detects the separator and the line on which the table starts.
func (t *Table) findStart() error {
	for _, quoted := range []bool{false, true} {
		for _, separator := range separators {
			t.separator, t.quoted = separator, quoted
			seen := 0
			t.above = nil
			for record, err := range t.records() {
				seen++
				if err != nil || seen > maxTitleLines {
					break
				}
				if found, err := t.isFirstRow(record); found || err != nil {
					t.firstLine = record.Line
					return err
				}
				t.above = slices.Clone(record.Cells)
			}
		}
	}
	t.separator, t.quoted = ',', false
	if len(t.columns) == 0 {
		return nil // the caller reports the invalid rows
	}
	first := ""
	for line := range strings.Lines(t.text) {
		if first = strings.TrimSpace(line); first != "" {
			break
		}
	}
	return t.errorAt(1, "header is %s, want %q", input.Excerpt(first), strings.Join(t.columns, ","))
}

// isFirstRow reports whether record starts the table: the header if columns were requested,
// otherwise a row of numbers.
func (t *Table) isFirstRow(record Row) (bool, error) {
	if len(t.columns) == 0 {
		numbers, others := 0, 0
		for i, cell := range record.Cells {
			if isNumber(cell) {
				numbers++
			} else if i > 0 && !isMissing(cell) { // the first cell may be a row label
				others++
			}
		}
		return numbers > others && len(record.Cells) > 1, nil
	}
	t.indexes = nil
	for _, want := range t.columns {
		at := -1
		for i, cell := range record.Cells {
			switch {
			case columnName(cell) != columnName(want):
			case at >= 0:
				return false, t.errorAt(record.Line, "two columns are named %q, want one", want)
			default:
				at = i
			}
		}
		if at < 0 {
			return false, nil
		}
		t.indexes = append(t.indexes, at)
	}
	return true, nil
}

// columnName normalizes a column name, so that "Start (s)" and "start_s" compare equal.
func columnName(cell string) string {
	words := strings.FieldsFunc(strings.ToLower(cell), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return strings.Join(words, "_")
}

// records iterates over all rows from firstLine on, with all their cells. It skips blank lines and
// lines that begin with #, but not rows of empty cells.
func (t *Table) records() iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		text, skipped := t.text, 0
		for ; skipped < t.firstLine-1; skipped++ {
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
			if parseErr, ok := errors.AsType[*csv.ParseError](err); ok {
				yield(Row{}, t.errorAt(skipped+parseErr.Line, "%v", parseErr.Err))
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

// Rows iterates over the data rows. If columns were requested, it skips rows of empty cells and
// repeated headers. An error ends the iteration.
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
			for i, at := range t.indexes {
				if at >= len(row.Cells) {
					yield(row, t.errorAt(row.Line, "%d fields, want %s", len(row.Cells), strings.Join(t.columns, ",")))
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
	for i, at := range t.indexes {
		if at >= len(row.Cells) || columnName(row.Cells[at]) != columnName(t.columns[i]) {
			return false
		}
	}
	return true
}

// sanitize removes invisible characters, and trailing spaces that encoding/csv would reject.
func sanitize(text string) string {
	return afterQuote.ReplaceAllString(input.StripInvisible(text), "\"\n")
}

// End returns an empty row after the last line, for reporting errors about the whole table.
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

// Errorf returns an error prefixed with the row's file name and line number.
func (r Row) Errorf(format string, args ...any) error {
	return r.table.errorAt(r.Line, format, args...)
}

func (t *Table) errorAt(line int, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", t.file, line, fmt.Sprintf(format, args...))
}
