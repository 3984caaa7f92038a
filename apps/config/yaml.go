package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// Entry is a top-level key of a YAML file. Its values are kept verbatim, without YAML's type
// conversion: 0123 is "0123" and true is "true".
type Entry struct {
	Key    string // lower case, with underscores between words
	Line   int
	Values []string
	List   bool   // the values were written as a list
	Former string // the value as earlier versions parsed it, for example "83" for 0123

	mapping  *yaml.Node        // the value of RegistriesKey or storesKey
	services []*serviceMapping // for each value of a list of services; nil for one in text form
}

// MaxFile is the size limit of a YAML file, in bytes. Parsing can take a hundred times that memory.
const MaxFile = 4 << 20

// ReadYAML reads a flat YAML mapping, omitting keys without a value. file is the name to use in
// errors.
func ReadYAML(file string, r io.Reader) ([]Entry, error) {
	all, err := readEntries(file, r, func(string) error { return nil })
	return slices.DeleteFunc(all, func(e Entry) bool { return !e.List && len(e.Values) == 0 && e.mapping == nil }), err
}

// bracketedAddress matches a value such as [::1]:4160, which YAML would take for a broken list.
var bracketedAddress = regexp.MustCompile(`(?m)^( *(?:-|[\w-]+:) +)(\[[0-9A-Fa-f:.]+\]:\d+)( *(?:#.*)?)$`)

// readEntries is like ReadYAML, but keeps the keys without a value. If a value is malformed, an
// error from checkKey takes precedence.
func readEntries(file string, r io.Reader, checkKey func(string) error) ([]Entry, error) {
	b, err := io.ReadAll(input.NewReader(r))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	text := strings.ReplaceAll(input.StripInvisible(string(b)), "\u00A0", " ")
	if err := input.CheckFile(file, text); err != nil {
		return nil, err
	}
	top, err := onlyDocument(bracketedAddress.ReplaceAllString(text, `$1"$2"$3`))
	if err != nil {
		return nil, withFileAndLine(file, err)
	}
	if top == nil {
		return nil, nil
	}
	if top.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s:%d: want keys and values, such as max_links: 160", file, top.Line)
	}
	var all []Entry
	seen := map[string]int{}
	for pair := range slices.Chunk(top.Content, 2) {
		e, err := entry(pair[0], pair[1])
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, pair[0].Line, cmp.Or(checkKey(e.Key), err))
		}
		if before := seen[e.Key]; before > 0 {
			return nil, fmt.Errorf("%s:%d: duplicate key %s, first set in line %d", file, e.Line, e.Key, before)
		}
		seen[e.Key] = e.Line
		all = append(all, e)
	}
	return all, nil
}

var atLine = regexp.MustCompile(`^(?:yaml: )?line (\d+): `)

// withFileAndLine rewrites a YAML error in the usual "file:line: message" form.
func withFileAndLine(file string, err error) error {
	switch text := err.Error(); {
	case strings.HasSuffix(text, "cannot start any token"):
		err = fmt.Errorf("%w: indent with spaces instead of tabs, and quote values that begin with a symbol", err)
	case strings.HasSuffix(text, "expected alphabetic or numeric character"), strings.Contains(text, "unknown anchor"):
		err = fmt.Errorf("%w: quote values that begin with * or &, as in \"*.example.org\"", err)
	case strings.HasSuffix(text, "could not find expected ':'"):
		err = fmt.Errorf("%w: a key needs a colon and a space", err)
	}
	if m := atLine.FindStringSubmatch(err.Error()); m != nil {
		return fmt.Errorf("%s:%s: %s", file, m[1], err.Error()[len(m[0]):])
	}
	return fmt.Errorf("%s: %w", file, err)
}

// onlyDocument returns the root node of the single YAML document in text, or nil if text is empty.
func onlyDocument(text string) (top *yaml.Node, err error) {
	d := yaml.NewDecoder(strings.NewReader(text))
	for {
		var doc yaml.Node
		switch err := d.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return top, nil
		case err != nil:
			return nil, err
		case len(doc.Content) == 0 || isOmitted(doc.Content[0]):
			continue
		case top != nil:
			return nil, fmt.Errorf("line %d: a second document begins after ---: want a single document", doc.Content[0].Line)
		}
		top = doc.Content[0]
	}
}

// isOmitted reports whether n is an omitted value, as opposed to an explicit null.
func isOmitted(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.Tag == "!!null" && n.Value == ""
}

// canonicalKey returns a key as in Entry.
func canonicalKey(text string) string { return strings.ReplaceAll(strings.ToLower(text), "-", "_") }

func entry(key, value *yaml.Node) (Entry, error) {
	e := Entry{Key: canonicalKey(key.Value), Line: key.Line}
	value = cmp.Or(value.Alias, value)
	if addressKeys[e.Key] != "" && value.Kind != yaml.ScalarNode {
		err := decodeServices(&e, value)
		return e, err
	}
	values := []*yaml.Node{value}
	switch {
	case e.Key == RegistriesKey || e.Key == storesKey:
		e.mapping = value
		return e, nil
	case value.Kind == yaml.MappingNode && len(value.Content) > 0:
		return e, fmt.Errorf("unknown key %q: %s takes a single value", e.Key+"."+value.Content[0].Value, e.Key)
	case value.Kind == yaml.SequenceNode:
		e.List, values = true, value.Content
	}
	for _, v := range values {
		v = cmp.Or(v.Alias, v)
		if isOmitted(v) {
			continue
		}
		text, err := scalarText(v)
		if err != nil {
			return e, fmt.Errorf("%s: %w", e.Key, err)
		}
		e.Values, e.Former = append(e.Values, text), former(v)
	}
	return e, nil
}

// scalarText returns the text of a node that must be a single value.
func scalarText(n *yaml.Node) (string, error) {
	if n.Kind != yaml.ScalarNode {
		return "", errors.New("want a value, or a list of values")
	}
	text := n.Value
	if n.Style == 0 { // unquoted for YAML, but possibly in typographic quotes such as “ and ”
		text = input.Unquote(text)
	}
	return text, input.CheckText(text)
}

// readFields calls set with each key of a mapping, and its single value. example is for errors.
func readFields(mapping *yaml.Node, example string, set func(key, value string) error) error {
	mapping = cmp.Or(mapping.Alias, mapping)
	if mapping.Kind != yaml.MappingNode {
		return fmt.Errorf("want keys and values, such as %s", example)
	}
	seen := map[string]bool{}
	for pair := range slices.Chunk(mapping.Content, 2) {
		e, err := entry(pair[0], pair[1])
		switch {
		case err != nil:
			return err
		case seen[e.Key]:
			return fmt.Errorf("duplicate key %s", e.Key)
		case e.List || len(e.Values) == 0:
			return fmt.Errorf("%s: want one value", e.Key)
		}
		seen[e.Key] = true
		if err := set(e.Key, e.Values[0]); err != nil {
			return fmt.Errorf("%s: %w", e.Key, err)
		}
	}
	return nil
}
