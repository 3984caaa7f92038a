package termui

import (
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

// minColumns is the narrowest terminal for which text is wrapped.
const minColumns = 40

// Columns returns the width of the terminal on standard output. It returns 0, which disables
// wrapping, for files, pipes and very narrow terminals.
func (u *UI) Columns() int {
	f, ok := u.Out.(interface{ Fd() uintptr })
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil || width < minColumns {
		return 0
	}
	return width
}

// wrap breaks text into lines of at most width characters. It never splits a word, even a longer
// one.
func wrap(text string, width int) (lines []string) {
	line, _, _ := strings.Cut(text, " ")
	for at := len(line); at < len(text); {
		word, _, _ := strings.Cut(text[at+1:], " ")
		if utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > width {
			lines, line = append(lines, line), word
		} else {
			line += " " + word
		}
		at += 1 + len(word)
	}
	return append(lines, line)
}

// wrapTables wraps prose and the values of two-column tables, whose cells are separated by tabs.
// Rows with more cells are left alone, because their last cell is often a file name.
func wrapTables(text string, width int) string {
	var out, table []string
	flush := func() {
		out, table = append(out, wrapTable(table, width)...), nil
	}
	for line := range strings.SplitSeq(text, "\n") {
		if strings.Contains(line, "\t") {
			table = append(table, line)
			continue
		}
		flush()
		if isProse(line) {
			out = append(out, wrap(line, width)...)
		} else {
			out = append(out, line)
		}
	}
	flush()
	return strings.Join(out, "\n")
}

// isProse reports whether a line may be wrapped. Indented or aligned lines are commands or lists.
func isProse(line string) bool { return !strings.HasPrefix(line, " ") && !strings.Contains(line, "  ") }

func wrapTable(lines []string, width int) (wrapped []string) {
	widest := 0
	for _, line := range lines {
		name, _, _ := strings.Cut(line, "\t")
		widest = max(widest, utf8.RuneCountInString(name)+ColumnGap)
	}
	left := width - widest
	for _, line := range lines {
		at := strings.IndexByte(line, '\t') + 1
		last := line[at:]
		if strings.Count(line, "\t") > 1 || left < minColumns/2 || utf8.RuneCountInString(last) <= left {
			wrapped = append(wrapped, line)
			continue
		}
		for i, part := range wrap(last, left) {
			if i == 0 {
				wrapped = append(wrapped, line[:at]+part)
			} else {
				wrapped = append(wrapped, "\t"+part)
			}
		}
	}
	return wrapped
}
