package topology

import (
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/input"
)

// number matches a number in any form that spreadsheets and programs write: digits, possibly in
// groups of three, with an optional sign, fraction and exponent.
var number = regexp.MustCompile(`^[-+−]?(\d+([.,]\d*)?|[.,]\d+|[1-9]\d{0,2}(` +
	`([ \x{A0}\x{2009}\x{202F}'’]\d{3})+([.,]\d+)?|(\.\d{3})+(,\d+)?|(,\d{3})+(\.\d+)?))([eE][-+]?\d+)?$`)

// IsNumber reports whether a cell holds a number.
func IsNumber(cell string) bool { return number.MatchString(cell) }

// IsMissing reports whether a cell is empty, or has a text that R, NumPy, pandas or a spreadsheet
// writes for a missing value.
func IsMissing(cell string) bool {
	switch strings.ToLower(cell) {
	case "", "na", "nan", "n/a", "#n/a", "null", "none", "-":
		return true
	}
	return false
}

// decimalOf returns the decimal mark of a number: '.' or ','. It returns 0 if the number has none
// or is ambiguous, like 1.234, which means 1234 in some locales.
func decimalOf(cell string) byte {
	digits, _, _ := strings.Cut(strings.ToLower(strings.TrimLeft(cell, "+-−")), "e")
	mark, other := byte('.'), byte(',')
	if strings.LastIndexByte(digits, ',') > strings.LastIndexByte(digits, '.') {
		mark, other = other, mark
	}
	last := strings.LastIndexByte(digits, mark)
	switch {
	case last < 0:
		return 0
	case strings.Count(digits, string(mark)) > 1:
		return other // 1.234.567
	case strings.ContainsAny(digits, string(other)+" \u00A0\u2009\u202F'’"):
		return mark // 1.234,5
	case len(digits)-last-1 != 3 || last == 0 || last > 3 || digits[0] == '0':
		return mark
	}
	return 0
}

// findDecimal finds the decimal mark that the table's numbers use.
func (t *Table) findDecimal() error {
	if t.separator == ',' && !t.quoted && !strings.Contains(t.text, `"`) {
		t.decimal = '.' // a comma always ends a cell
		return nil
	}
	for row, err := range t.Rows() {
		if err != nil {
			return nil // the caller gets the same error when it reads the rows
		}
		for _, cell := range row.Cells {
			if !IsNumber(cell) {
				continue
			}
			switch mark := decimalOf(cell); {
			case mark == 0 || mark == t.decimal:
			case t.decimal == 0:
				t.decimal = mark
			default:
				return row.Errorf("%s has its fraction after a %q, and numbers before it after a %q: want the same in the whole file",
					input.Excerpt(cell), mark, t.decimal)
			}
		}
	}
	return nil
}

// Number returns cell i as a number. It must be between low and high.
func (r Row) Number(i int, low, high float64) (float64, error) {
	cell := r.Cells[i]
	if !IsNumber(cell) {
		return 0, r.notNumber(i, low, high)
	}
	decimal := r.table.decimal
	if decimal == 0 && strings.ContainsAny(cell, ".,") {
		return 0, r.Errorf("field %d is %s, which can be a whole number or have a fraction: separate the columns by commas, and write the fraction after a point",
			i+1, input.Excerpt(cell))
	}
	v, err := strconv.ParseFloat(plain(cell, decimal), 64)
	if err != nil || math.IsNaN(v) || v < low || v > high {
		return 0, r.notNumber(i, low, high)
	}
	return v, nil
}

func (r Row) notNumber(i int, low, high float64) error {
	return r.Errorf("field %d is %s, want a number from %g to %g", i+1, input.Excerpt(r.Cells[i]), low, high)
}

// plain normalizes a number to the syntax that Go parses.
func plain(cell string, decimal byte) string {
	return strings.Map(func(c rune) rune {
		switch {
		case c == rune(decimal):
			return '.'
		case c == '−':
			return '-'
		case strings.ContainsRune(".,' \u00A0\u2009\u202F’", c):
			return -1
		}
		return c
	}, cell)
}
