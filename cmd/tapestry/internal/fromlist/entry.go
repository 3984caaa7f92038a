package fromlist

import (
	"errors"
	"slices"
	"strings"
	"unicode"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// errTwoObjects is returned for an ambiguous line, one that lists more than one object.
var errTwoObjects = errors.New("the line lists more than one object: want one per line")

// parseEntry parses one line of an object list. It ignores further columns, such as the size and
// name that tools and spreadsheets append.
func parseEntry(text string) (tapestry.GUID, error) {
	g, err := tapestry.ParseGUID(text)
	if err == nil {
		return g, nil
	}
	cells := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t,;|", r) })
	if len(cells) < 2 {
		return g, err
	}
	g, firstErr := tapestry.ParseGUID(cells[0])
	_, firstIsDigest := input.SHA256(input.Identifier(cells[0]))
	for _, cell := range cells[1:] {
		other, cellErr := tapestry.ParseGUID(cell)
		if _, isDigest := input.SHA256(input.Identifier(cell)); isDigest && (!firstIsDigest || other == g) {
			continue // It is the object's checksum.
		}
		if cellErr == nil {
			return g, errTwoObjects
		}
	}
	return g, firstErr
}

// headings are common titles of a column of object IDs.
var headings = []string{"cid", "cids", "guid", "guids", "hash", "hashes", "id", "key", "multihash", "multihashes", "object", "objects"}

// isHeading reports whether text, which did not parse as an object, is a header row.
func isHeading(text string) bool {
	words := strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return !unicode.IsLetter(r) })
	return len(words) > 0 && slices.Contains(headings, words[0])
}
