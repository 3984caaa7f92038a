package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// columnGap is the number of spaces between table columns.
const columnGap = 2

// print writes a result to standard output: v as one line of JSON with --json, otherwise the text
// that human produces, with its tab-separated columns aligned.
func (c *cli) print(v any, human func(w io.Writer)) error {
	if c.json {
		return c.printJSONTo(c.out, v)
	}
	var cells, text bytes.Buffer
	human(&cells)
	whole := cells.String()
	if width := c.columns(); width > 0 {
		whole = wrapTables(whole, width)
	}
	w := tabwriter.NewWriter(&text, 0, 0, columnGap, ' ', 0)
	if _, err := io.WriteString(w, whole); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	// Use a single write, so that log lines cannot interleave when both go to the same file.
	_, err := escapingWriter{c.out}.Write(text.Bytes())
	return err
}

func (c *cli) printJSONTo(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// escapingWriter escapes terminal control characters as in Go source, for example \x1b.
type escapingWriter struct{ to io.Writer }

// Write implements io.Writer.
func (t escapingWriter) Write(p []byte) (int, error) {
	_, err := io.WriteString(t.to, escape(string(p)))
	return len(p), err
}

// escape escapes the terminal control characters in text, except newlines and tabs.
func escape(text string) string {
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
	return r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r))
}

// cells is preformatted text that spans several table cells. row does not quote it.
type cells string

// row writes one table row. Values that would break the layout, such as a file name that contains a
// newline, are quoted.
func row(w io.Writer, all ...any) {
	for i, cell := range all {
		if i > 0 {
			fmt.Fprint(w, "\t")
		}
		text := fmt.Sprint(cell)
		if _, ok := cell.(cells); !ok {
			text = quoted(text)
		}
		fmt.Fprint(w, text)
	}
	fmt.Fprintln(w)
}

// quoted returns text, quoted if it contains control characters or is not valid UTF-8.
func quoted(text string) string {
	if utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return r == '\n' || r == '\t' || isControl(r) }) {
		return text
	}
	return strconv.Quote(text)
}

// ms formats a duration given in milliseconds.
func ms(v float64) string {
	d := time.Duration(v * float64(time.Millisecond))
	switch {
	case d >= 100*time.Millisecond:
		return d.Round(time.Millisecond).String()
	case d >= time.Millisecond:
		return d.Round(10 * time.Microsecond).String()
	}
	return d.Round(time.Microsecond).String()
}

// rtt formats a replica's round-trip time. An estimate is prefixed with "~".
func rtt(r control.Replica) string {
	if r.Measured {
		return ms(r.RTTMs)
	}
	return "~" + ms(r.RTTMs)
}

// size formats a byte count with a binary unit.
func size(bytes int64) string {
	const units = "KMGTPE"
	if bytes < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}
	v, unit := float64(bytes)/1024, 0
	for v >= 1024 && unit < len(units)-1 {
		v, unit = v/1024, unit+1
	}
	return fmt.Sprintf("%.1f %ciB", v, units[unit])
}

// count formats n with the singular or plural of noun.
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// firstAddr returns a replica's first address and the number of further ones.
func firstAddr(r control.Replica) string {
	if len(r.Addrs) == 0 {
		return "-"
	}
	if len(r.Addrs) == 1 {
		return r.Addrs[0]
	}
	return fmt.Sprintf("%s (+%d)", r.Addrs[0], len(r.Addrs)-1)
}

// replicaTable writes one row per replica, in the given order (nearest first).
func replicaTable(w io.Writer, replicas []control.Replica) {
	row(w, "SERVER", "RTT", "PEER", "ADDRESS")
	for _, r := range replicas {
		row(w, r.ID, rtt(r), r.Peer, firstAddr(r))
	}
}

// lines stacks texts in the second column of a table.
func lines(texts []string) cells {
	var all []string
	for _, text := range texts {
		all = append(all, quoted(text))
	}
	return cells(strings.Join(all, "\n\t"))
}
