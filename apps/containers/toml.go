package containers

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// document is a TOML file with the positions of its statements, so that it can be edited without
// reformatting it. It uses the same parser as containerd 2.
type document struct {
	bom        string
	lines      []string // with their line ends
	statements []statement
}

// statement is a table header or a key/value pair.
type statement struct {
	key         []string // from the root of the document
	header      bool
	first, last int // indexes into document.lines
}

// parseTOML parses text and decodes it into v. Like containerd 1, it accepts a byte order mark, and
// comments that are not UTF-8.
func parseTOML[T any](text []byte, v *T) (document, error) {
	var d document
	text, ok := bytes.CutPrefix(text, []byte(byteOrderMark))
	if ok {
		d.bom = byteOrderMark
	}
	d.lines = slices.Collect(strings.Lines(string(text)))
	text = bytes.ToValidUTF8(text, []byte("?"))
	if err := toml.Unmarshal(text, v); err != nil {
		if decodeErr, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ := decodeErr.Position()
			err = fmt.Errorf("line %d: %w", line, err)
		}
		return d, err
	}
	lineAt := func(offset uint32) int { return bytes.Count(text[:offset], []byte("\n")) }
	var p unstable.Parser
	var table []string
	for p.Reset(text); p.NextExpression(); {
		e := p.Expression()
		s := statement{header: e.Kind != unstable.KeyValue}
		for it := e.Key(); it.Next(); {
			s.key, s.first = append(s.key, string(it.Node().Data)), lineAt(it.Node().Raw.Offset)
		}
		if s.header {
			table, s.last = s.key, s.first
		} else {
			s.key, s.last = slices.Concat(table, s.key), lineAt(e.Raw.Offset+e.Raw.Length)
		}
		d.statements = append(d.statements, s)
	}
	return d, p.Error()
}

// find returns the statement that defines a key or table.
func (d document) find(key ...string) (statement, bool) {
	i := slices.IndexFunc(d.statements, func(s statement) bool { return slices.Equal(s.key, key) })
	if i < 0 {
		return statement{}, false
	}
	return d.statements[i], true
}

// without returns the text without the statements for which drop is true.
func (d document) without(drop func(statement) bool) []byte {
	lines := slices.Clone(d.lines)
	for _, s := range d.statements {
		if drop(s) {
			clear(lines[s.first : s.last+1])
		}
	}
	return []byte(d.bom + strings.Join(lines, ""))
}

// insert returns the text with more lines before the line at an index.
func (d document) insert(at int, lines ...string) []byte {
	before, after := strings.Join(d.lines[:at], ""), strings.Join(d.lines[at:], "")
	eol := "\n"
	if len(d.lines) > 0 && strings.HasSuffix(d.lines[0], "\r\n") {
		eol = "\r\n"
	}
	if before != "" && !strings.HasSuffix(before, "\n") {
		before += eol
	}
	return []byte(d.bom + before + strings.Join(lines, eol) + eol + after)
}

// advise describes the edit that sets a key of a table. It suggests appending lines only if the
// result is valid, because a table that is defined twice keeps containerd from starting.
func (d document) advise(file string, table []string, key, value string) []string {
	header, hasHeader := d.find(table...)
	hasHeader = hasHeader && header.header
	line := key + " = " + value
	if s, ok := d.find(append(slices.Clone(table), key)...); ok && hasHeader {
		if s.last > s.first {
			return []string{fmt.Sprintf("in %s, replace lines %d-%d with: %s", file, s.first+1, s.last+1, line)}
		}
		return []string{fmt.Sprintf("in %s, replace line %d with: %s", file, s.first+1, line)}
	}
	if hasHeader {
		return []string{fmt.Sprintf("in %s, add after line %d: %s", file, header.first+1, line)}
	}
	lines := []string{"[" + formatKey(table) + "]", line}
	if _, err := parseTOML(d.insert(len(d.lines), lines...), new(map[string]any)); err != nil {
		return []string{fmt.Sprintf("in %s, set %s.%s", file, formatKey(table), line)}
	}
	return append([]string{"append to " + file + ":"}, lines...)
}

var bareKey = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

func formatKey(key []string) string {
	parts := slices.Clone(key)
	for i, part := range parts {
		if !bareKey.MatchString(part) {
			parts[i] = strconv.Quote(part)
		}
	}
	return strings.Join(parts, ".")
}

func formatStrings(values []string) string {
	quoted := make([]string, len(values))
	for i, v := range values {
		quoted[i] = strconv.Quote(v)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

var adviceLine = regexp.MustCompile(`, (?:replace|add after) lines? (\d+)`)

// editedLine returns the number of the line that a result of advise refers to, or 0.
func editedLine(advice string) (line int) {
	if m := adviceLine.FindStringSubmatch(advice); m != nil {
		line, _ = strconv.Atoi(m[1])
	}
	return line
}
