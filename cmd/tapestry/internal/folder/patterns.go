package folder

import (
	"fmt"
	"path"
	"path/filepath"
	"strings"
)

// A pattern is an element of [Scanner.Exclude].
type pattern struct {
	text, glob string
	anchored   bool
}

type patterns []pattern

func parsePatterns(exclude []string) (all patterns, err error) {
	for _, text := range exclude {
		glob := strings.TrimRight(filepath.ToSlash(text), "/")
		if name, ok := strings.CutPrefix(glob, "**/"); ok && !strings.Contains(name, "/") {
			glob = name
		}
		if strings.Contains(glob, "**") {
			return nil, fmt.Errorf("exclude %q: ** is supported only as in **/NAME", text)
		}
		anchored := strings.Contains(glob, "/")
		glob = strings.TrimPrefix(strings.TrimPrefix(glob, "./"), "/")
		if _, err := path.Match(glob, ""); err != nil || glob == "" {
			return nil, fmt.Errorf("exclude %q: %w", text, path.ErrBadPattern)
		}
		all = append(all, pattern{text, glob, anchored})
	}
	return all, nil
}

// match returns the text of the first pattern that matches the path p itself, or "".
func (all patterns) match(p string) string {
	_, name := split(p)
	for _, x := range all {
		subject := name
		if x.anchored {
			subject = p
		}
		if ok, _ := path.Match(x.glob, subject); ok {
			return x.text
		}
	}
	return ""
}
