package input

import (
	"fmt"
	"io"
	"regexp"
	"strings"
)

// Value reads a file that contains a single value, such as a token, and strips spaces and quotes
// from around it. Blank lines and lines that begin with # are skipped.
func Value(file string, r io.Reader) (string, error) {
	b, err := io.ReadAll(NewReader(r))
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	if err := CheckFile(file, string(b)); err != nil {
		return "", err
	}
	var value, comment string
	number := 0
	for line := range strings.Lines(string(b)) {
		number++
		line = Unquote(line)
		if line == "" {
			continue
		}
		switch {
		case line[0] == '#':
			comment += line
		case value != "":
			return "", fmt.Errorf("%s:%d: a second value, want only one in the file", file, number)
		default:
			value = line
		}
	}
	if value == "" && !strings.ContainsAny(comment, " \t") {
		value = comment // a lone "#word" is more likely a value than a comment
	}
	if value == "" {
		return "", fmt.Errorf("%s is empty", file)
	}
	if err := CheckText(value); err != nil {
		// err quotes the value, which may be a secret.
		return "", fmt.Errorf("%s has characters that are not UTF-8: save the file as UTF-8", file)
	}
	return value, nil
}

// Unquote removes spaces, invisible characters and one pair of quotes from around a value.
func Unquote(text string) string {
	text = strings.TrimSpace(StripInvisible(text))
	for _, pair := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"„", "“"}, {"‘", "’"}} {
		if inner, ok := strings.CutPrefix(text, pair[0]); ok {
			if inner, ok = strings.CutSuffix(inner, pair[1]); ok {
				return strings.TrimSpace(inner)
			}
		}
	}
	return text
}

// trailingComment matches a value and the start of its comment. After a short word, the # needs a
// space on both sides, because "my #1 password" is more likely one value.
var trailingComment = regexp.MustCompile(`^(?:(\S{16,}?)[\s\pZ]+#|(.+?)[\s\pZ]+#+(?:\s|$))`)

// CutComment returns a value without its quotes and the # comment after it, if there is a comment.
func CutComment(text string) (value string, found bool) {
	m := trailingComment.FindStringSubmatch(text)
	if m == nil {
		return text, false
	}
	return Unquote(m[1] + m[2]), true
}
