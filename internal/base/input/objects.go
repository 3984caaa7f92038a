package input

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// checksumLine matches the output of sha256sum, in text or binary mode and with --tag. A leading
// backslash marks a name with escapes. The name may be any bytes.
var checksumLine = regexp.MustCompile(`^\\?(?:([[:xdigit:]]{64}) [ *][^\n]|SHA256 \(.+\) = ([[:xdigit:]]{64})\s*$)`)

// ListedObject returns the object in a line of a list, and its identifier. That is empty for a
// blank line or a comment. It ignores further columns, such as the size and name that tools and
// spreadsheets append, but refuses a line with two objects.
func ListedObject[ID comparable](line string, parse func(string) (ID, error)) (id ID, name string, err error) {
	if m := checksumLine.FindStringSubmatch(line); m != nil {
		line = m[1] + m[2]
	}
	text := Clean(withoutComment(strings.TrimPrefix(line, `\`)))
	cells := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || r == '\t' || r == ',' || r == ';' || r == '|' })
	if len(cells) == 0 {
		return id, "", nil
	}
	name = Clean(cells[0])
	if id, err = parse(text); err == nil {
		return id, name, nil
	}
	id, err = parse(cells[0])
	_, firstIsDigest := SHA256(Identifier(name))
	for _, cell := range cells[1:] {
		_, isDigest := SHA256(Identifier(cell))
		isChecksum := isDigest && !firstIsDigest
		if other, cellErr := parse(cell); cellErr == nil && other != id && !isChecksum {
			return id, name, errors.New("the line lists more than one object: want one per line")
		}
	}
	return id, name, err
}

// headings are common titles of a column of object IDs.
var headings = []string{"cid", "cids", "guid", "guids", "hash", "hashes", "id", "key", "multihash", "multihashes", "object", "objects"}

// IsHeading reports whether a line that ListedObject has refused is a header row.
func IsHeading(line string) bool {
	words := strings.FieldsFunc(strings.ToLower(line), func(r rune) bool { return !unicode.IsLetter(r) })
	return len(words) > 0 && slices.Contains(headings, words[0])
}
