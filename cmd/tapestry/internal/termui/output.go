package termui

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf8"
)

// UI is the output side of one invocation of the command.
type UI struct {
	Out  io.Writer // results
	Err  io.Writer // diagnostics and progress
	JSON bool      // print results as JSON (--json)
}

// ColumnGap is the number of spaces between table columns.
const ColumnGap = 2

// Print writes a result to standard output: v as one line of JSON with --json, otherwise the text
// that human produces, with its tab-separated columns aligned.
func (u *UI) Print(v any, human func(w io.Writer)) error {
	if u.JSON {
		return WriteJSON(u.Out, v)
	}
	var cells, text bytes.Buffer
	human(&cells)
	whole := cells.String()
	if width := u.Columns(); width > 0 {
		whole = wrapTables(whole, width)
	}
	w := tabwriter.NewWriter(&text, 0, 0, ColumnGap, ' ', 0)
	io.WriteString(w, whole) // Writes to a buffer cannot fail.
	w.Flush()
	// Use a single write, so that log lines cannot interleave when both go to the same file.
	_, err := io.WriteString(u.Out, Escape(text.String()))
	return err
}

// WriteJSON writes v as one line of JSON, without escaping HTML characters.
func WriteJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// Escape escapes the terminal control characters in text as in Go source, for example \x1b, except
// newlines and tabs.
func Escape(text string) string {
	if !strings.ContainsFunc(text, isControl) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if isControl(r) {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

func isControl(r rune) bool {
	if r <= unicode.MaxLatin1 {
		return r != '\n' && r != '\t' && unicode.IsControl(r)
	}
	return unicode.Is(unicode.Bidi_Control, r)
}

// Cells is preformatted text that spans several table cells. Row does not quote it.
type Cells string

// Row writes one table row. Values that would break the layout, such as a file name that contains a
// newline, are quoted.
func Row(w io.Writer, all ...any) {
	for i, cell := range all {
		if i > 0 {
			io.WriteString(w, "\t")
		}
		text := fmt.Sprint(cell)
		if _, ok := cell.(Cells); !ok {
			text = quoted(text)
		}
		io.WriteString(w, text)
	}
	io.WriteString(w, "\n")
}

// Rowf writes a row with a label and a formatted value.
func Rowf(w io.Writer, label, format string, args ...any) {
	Row(w, label, fmt.Sprintf(format, args...))
}

// OptionalRow writes a row with a label and a value, unless the value is empty.
func OptionalRow[T ~string](w io.Writer, label string, value T) {
	if value != "" {
		Row(w, label, value)
	}
}

// quoted returns text, quoted if it contains control characters or is not valid UTF-8.
func quoted(text string) string {
	if utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return r == '\n' || r == '\t' || isControl(r) }) {
		return text
	}
	return strconv.Quote(text)
}

// Lines stacks texts in the second column of a table.
func Lines(texts []string) Cells {
	var all []string
	for _, text := range texts {
		all = append(all, quoted(text))
	}
	return Cells(strings.Join(all, "\n\t"))
}
