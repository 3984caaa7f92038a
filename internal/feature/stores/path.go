package stores

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// PathPrefix marks the name of an object as a path. No hash begins with it.
	PathPrefix = "./"
	// MaxPath is the length limit of a path in bytes, without the prefix. Escaped and appended to a
	// store's URL, it still fits into the 8 KiB that web servers allow for a request line.
	MaxPath = 1024
)

// A Path names an object by its place below a store's URL. It has one spelling: PathPrefix, and
// then unescaped segments, none of which is empty, "." or "..". A final slash is kept.
type Path string

// ErrOddPath marks the path of a file that may exist, but that cannot be announced.
var ErrOddPath = errors.New("the path")

// IsPath reports whether name is meant as a path.
func IsPath(name string) bool { return strings.HasPrefix(name, PathPrefix) }

// ParsePath returns the Path for an unescaped relative path, with or without the prefix.
func ParsePath(text string) (Path, error) {
	relative := strings.TrimPrefix(text, PathPrefix)
	// A server on Windows also takes a backslash for a separator.
	isSeparator := func(r rune) bool { return r == '/' || r == '\\' }
	switch {
	case len(relative) > MaxPath:
		return "", fmt.Errorf("%w has %d bytes, at most %d allowed", ErrOddPath, len(relative), MaxPath)
	case text == "":
		return "", errors.New("the path is empty")
	case text[0] == '/':
		return "", fmt.Errorf("the path %s is absolute; run find . in the store's directory", input.Excerpt(text))
	case strings.ContainsFunc(text, unicode.IsControl):
		return "", fmt.Errorf("%w %s has a control character", ErrOddPath, input.Excerpt(text))
	case strings.ContainsRune(text, utf8.RuneError):
		return "", fmt.Errorf("%w %s is not valid UTF-8", ErrOddPath, input.Excerpt(text))
	case slices.Contains(strings.FieldsFunc(text, isSeparator), ".."):
		return "", fmt.Errorf("the path %s has the segment \"..\"", input.Excerpt(text))
	}
	clean := "." + path.Clean("/"+relative)
	if clean != PathPrefix && strings.HasSuffix(relative, "/") {
		clean += "/"
	}
	return Path(clean), nil
}

// GUID returns the GUID of the object.
func (p Path) GUID() idspace.ID { return idspace.Hash([]byte(p)) }

var queryToPath = strings.NewReplacer("+", "%20", "%2F", "/")

// escaped returns p for a URL. It escapes all reserved characters but the slash, because servers
// disagree on them: S3 reads '+' as a space.
func (p Path) escaped() string {
	return queryToPath.Replace(url.QueryEscape(strings.TrimPrefix(string(p), PathPrefix)))
}
