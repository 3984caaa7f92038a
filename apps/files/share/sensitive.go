package share

import (
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
)

const (
	// maxExamples is how many entries an error lists. Above that many hidden names, such as the
	// files that macOS writes beside all others, one pattern stands for all.
	maxExamples = 20
	// maxPatterns keeps a command within the limits of Linux and macOS.
	maxPatterns = 5000
)

// sensitiveError returns nil if there are no entries. The error lists one entry for each pattern.
func sensitiveError(entries []folder.Sensitive) error {
	if len(entries) == 0 {
		return nil
	}
	mergeHiddenNames(entries)
	var patterns []string
	var examples []folder.Skipped
	matches := map[string]int{}
	for _, e := range entries {
		if matches[e.Pattern] == 0 {
			patterns = append(patterns, e.Pattern)
			examples = append(examples, e.Skipped)
		}
		matches[e.Pattern]++
	}
	for i, pattern := range patterns {
		if more := matches[pattern] - 1; more > 0 {
			examples[i].Reason += fmt.Sprintf(" (and %d more like it)", more)
		}
	}
	const text = "nothing has changed, because every member of the overlay could read these entries; " +
		"what was shared or published earlier stays served until you exclude or unpublish it:"
	err := &control.SensitiveError{Message: text + listEntries(examples[:min(len(examples), maxExamples)])}
	if more := len(examples) - maxExamples; more > 0 {
		err.Message += fmt.Sprintf("\n  and %d more", more)
	}
	if len(patterns) <= maxPatterns {
		err.Patterns = patterns
	}
	return err
}

// mergeHiddenNames applies maxExamples to the patterns of entries.
func mergeHiddenNames(entries []folder.Sensitive) {
	isHiddenName := func(pattern string) bool { return strings.HasPrefix(pattern, ".") && pattern != "." }
	names := map[string]bool{}
	for _, e := range entries {
		if isHiddenName(e.Pattern) {
			names[e.Pattern] = true
		}
	}
	for i, e := range entries {
		if names[e.Pattern] && len(names) > maxExamples {
			entries[i].Pattern = ".*"
		}
	}
}
