package folder

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
)

// A pattern matches its glob, and the name or path that it spells, such as "pages/[id]".
type pattern struct {
	text, literal, glob string
	anchored            bool
}

// Patterns select entries of a tree. See [Scanner.Exclude].
type Patterns []pattern

// shellToGo translates a shell's negated character classes for [path.Match].
var shellToGo = strings.NewReplacer(`\\`, `\\`, `\[`, `\[`, `[!`, `[^`)

// ParsePatterns returns an error for the first invalid pattern.
func ParsePatterns(texts []string) (all Patterns, err error) {
	for _, text := range texts {
		glob := strings.TrimRight(filepath.ToSlash(text), "/")
		if name, ok := strings.CutPrefix(glob, "**/"); ok && !strings.Contains(name, "/") {
			glob = name
		}
		if strings.Contains(glob, "**") {
			return nil, fmt.Errorf("pattern %q: ** is supported only as in **/NAME", text)
		}
		literal := path.Clean(strings.TrimLeft(glob, "/"))
		p := pattern{text, literal, shellToGo.Replace(literal), strings.Contains(glob, "/")}
		if _, err := path.Match(p.glob, ""); err != nil || glob == "" {
			return nil, fmt.Errorf("pattern %q: %w", text, path.ErrBadPattern)
		}
		all = append(all, p)
	}
	return all, nil
}

// QuotePattern returns a pattern that matches the slash-separated path p. It has a wildcard for
// each character that a terminal cannot show.
func QuotePattern(p string) string {
	return strings.Map(func(r rune) rune {
		if r == unicode.ReplacementChar || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, globQuoter.Replace(p))
}

// globQuoter prefers classes to backslashes, which separate the elements of a path on Windows.
var globQuoter = strings.NewReplacer("*", "[*]", "?", "[?]", "[", "[[]", `\`, `\\`)

// ResolvePatterns checks the patterns that a user has given for dir. Some may be paths of this
// host, absolute or from the working directory, so it adds the patterns that match those in dir.
func ResolvePatterns(dir string, texts []string) ([]string, error) {
	parsed, err := ParsePatterns(texts)
	if err != nil {
		return nil, err
	}
	top, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	all := slices.Clone(texts)
	for _, p := range parsed {
		if strings.Contains(p.glob, "[:") && strings.Contains(p.glob, ":]") {
			return nil, fmt.Errorf("pattern %q: named classes are not supported; use a range, such as [0-9]", p.text)
		}
		for _, rel := range p.pathsIn(top) {
			if rel != p.literal && !slices.Contains(all, "/"+rel) {
				all = append(all, "/"+rel)
			}
		}
	}
	return all, nil
}

// Unmatched returns those of the patterns that a user has given for dir that match none of paths.
func Unmatched(dir string, texts, paths []string) []string {
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		resolved, _ := ResolvePatterns(dir, []string{text}) // The caller has checked it.
		all, _ := ParsePatterns(resolved)
		return slices.ContainsFunc(paths, func(p string) bool { return all.Match(p) != "" })
	})
}

// pathsIn takes p for a path of this host, and returns its paths in top: as it is spelled, and with
// its parents resolved. A path outside top may lie behind a link, so it is made absolute.
func (p pattern) pathsIn(top string) (paths []string) {
	name := p.text
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(name, "~/") { // as in --exclude=~/x
		name = home + name[1:]
	}
	name, err := filepath.Abs(name)
	if err != nil || !p.anchored {
		return nil
	}
	if rel, inside := relative(top, name); inside {
		paths = append(paths, filepath.ToSlash(rel))
	} else if strings.HasPrefix(p.literal, "../") || strings.HasPrefix(p.literal, "~/") {
		paths = append(paths, rootless(name))
	}
	if parent, ok := pathWithin(top, filepath.Dir(name)); ok {
		paths = append(paths, join(parent, filepath.Base(name)))
	}
	return paths
}

// rootless returns an absolute path of this host in the form that patterns match.
func rootless(name string) string { return strings.TrimPrefix(filepath.ToSlash(name), "/") }

// Match returns the text of the first pattern that matches the path p itself, or "".
func (all Patterns) Match(p string) string {
	_, name := split(p)
	for _, x := range all {
		subject := name
		if x.anchored {
			subject = p
		}
		if ok, _ := path.Match(x.glob, subject); ok || subject == x.literal {
			return x.text
		}
	}
	return ""
}

// Covers reports whether a pattern matches p or a directory above it.
func (all Patterns) Covers(p string) bool {
	return topMatch(p, func(p string) bool { return all.Match(p) != "" }) != ""
}
