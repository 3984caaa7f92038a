package config

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// dropUnknown deletes the variables that are not settings from set, and returns their names. Other
// software may use the prefix, as in TAPESTRY_VERSION. A name that seems to be meant as a setting
// is an error, because ignoring it could leave an overlay open.
func dropUnknown(set map[string]any) (names []string, _ error) {
	for _, key := range slices.Sorted(maps.Keys(set)) {
		if checkKey(key) == nil {
			continue
		}
		if key == privateOriginKey {
			return nil, fmt.Errorf("%s: %w", variableName(key), ErrPrivateOrigin)
		}
		if meant := intendedKey(key); meant != "" {
			return nil, fmt.Errorf("unknown key %q: did you mean %s? If not, unset %s", key, variableName(meant), variableName(key))
		}
		delete(set, key)
		names = append(names, variableName(key))
	}
	return names, nil
}

func variableName(key string) string { return Prefix + strings.ToUpper(key) }

// pathSuffix matches the endings that are easily added to a key, omitted or confused.
var pathSuffix = regexp.MustCompile(`_(file|path|dir)$`)

// intendedKey returns the setting that an unknown key probably stands for, or "".
func intendedKey(unknown string) string {
	if unknown == "port" {
		return "listen"
	}
	stem := pathSuffix.ReplaceAllString(unknown, "")
	distance := func(key string) int {
		return min(editDistance(unknown, key), editDistance(stem, pathSuffix.ReplaceAllString(key, "")))
	}
	nearest := slices.MinFunc(append(Keys(), fileKey), func(a, b string) int { return distance(a) - distance(b) })
	if distance(nearest) <= maxTypos(stem) {
		return nearest
	}
	for word := range strings.SplitSeq(unknown, "_") {
		for _, s := range table {
			if slices.Contains(s.Words, word) {
				return s.Key
			}
		}
	}
	return ""
}

// maxTypos is the edit distance up to which a name counts as mistyped. Two edits turn a short word
// into an unrelated one, such as "home" into "zone".
func maxTypos(name string) int {
	if len(name) < 8 {
		return 1
	}
	return 2
}

// editDistance counts the insertions, deletions, substitutions and swaps of adjacent bytes that
// turn a into b.
func editDistance(a, b string) int {
	d := make([][]int, len(a)+1) // d[i][j] is the distance between a[:i] and b[:j].
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			case i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]:
				d[i][j] = 1 + min(d[i-1][j], d[i][j-1], d[i-2][j-2])
			default:
				d[i][j] = 1 + min(d[i-1][j], d[i][j-1], d[i-1][j-1])
			}
		}
	}
	return d[len(a)][len(b)]
}
