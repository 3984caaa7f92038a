package topology

import (
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// numberPattern matches the number formats of spreadsheets in common locales: digits, possibly with
// thousands separators, and an optional sign, fraction and exponent.
var numberPattern = regexp.MustCompile(`^[-+−]?(\d+([.,]\d*)?|[.,]\d+|[1-9]\d{0,2}(` +
	`([ \x{A0}\x{2009}\x{202F}'’]\d{3})+([.,]\d+)?|(\.\d{3})+(,\d+)?|(,\d{3})+(\.\d+)?))([eE][-+]?\d+)?$`)

// isNumber reports whether a cell holds a number.
func isNumber(cell string) bool { return numberPattern.MatchString(cell) }

// isMissing reports whether a cell is empty or holds a missing-value marker of R, NumPy, pandas or
// a spreadsheet.
func isMissing(cell string) bool {
	switch strings.ToLower(cell) {
	case "", "na", "nan", "n/a", "#n/a", "null", "none", "-":
		return true
	}
	return false
}

// decimalMark returns the decimal mark that a number implies, '.' or ','. It returns 0 if the
// number has none (12) or is ambiguous (1.234 means 1234 in some locales).
func decimalMark(cell string) byte {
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
		return other // a repeated mark separates thousands: 1.234.567
	case strings.ContainsAny(digits, string(other)+" \u00A0\u2009\u202F'’"):
		return mark // the decimal mark follows the thousands separator: 1.234,5
	case len(digits)-last-1 != 3 || last == 0 || last > 3 || digits[0] == '0':
		return mark
	}
	return 0
}

// detectDecimalMark sets t.decimal from the table's numbers. Mixing both marks is an error.
func (t *Table) detectDecimalMark() error {
	if t.separator == ',' && !t.quoted && !strings.Contains(t.text, `"`) {
		t.decimal = '.' // an unquoted comma cannot be a decimal mark here
		return nil
	}
	for row, err := range t.Rows() {
		if err != nil {
			return nil // the caller gets the same error from Rows
		}
		for _, cell := range row.Cells {
			if !isNumber(cell) {
				continue
			}
			switch mark := decimalMark(cell); {
			case mark == 0 || mark == t.decimal:
			case t.decimal == 0:
				t.decimal = mark
			default:
				return row.Errorf("%s has the decimal mark %q, but earlier numbers have %q: want the same in the whole file",
					input.Excerpt(cell), mark, t.decimal)
			}
		}
	}
	return nil
}

// Number parses cell i as a number between low and high, inclusive.
func (r Row) Number(i int, low, high float64) (float64, error) {
	cell := r.Cells[i]
	if !isNumber(cell) {
		return 0, r.notNumber(i, low, high)
	}
	decimal := r.table.decimal
	if decimal == 0 && strings.ContainsAny(cell, ".,") {
		return 0, r.Errorf("field %d is %s, which can be a whole number or have a fraction: separate the columns by commas, and write the fraction after a point",
			i+1, input.Excerpt(cell))
	}
	v, err := strconv.ParseFloat(canonicalNumber(cell, decimal), 64)
	if err != nil || math.IsNaN(v) || v < low || v > high {
		return 0, r.notNumber(i, low, high)
	}
	return v, nil
}

func (r Row) notNumber(i int, low, high float64) error {
	return r.Errorf("field %d is %s, want a number from %g to %g", i+1, input.Excerpt(r.Cells[i]), low, high)
}

// canonicalNumber converts a number to the format of strconv.ParseFloat.
func canonicalNumber(cell string, decimal byte) string {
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
