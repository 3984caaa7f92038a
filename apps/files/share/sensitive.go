package share

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
)

const (
	// maxSimilarNames is the number of hidden names with the same hiddenPrefix above which one
	// pattern stands for them, such as "._*" for the files that macOS writes beside all others.
	maxSimilarNames = 20
	// maxPatterns keeps a command within the limits of Linux and macOS.
	maxPatterns = 5000
)

// hiddenPrefix matches the first two characters of the pattern for a hidden name.
var hiddenPrefix = regexp.MustCompile(`^\.[\pL\pN_#~-]`)

// sensitiveError returns nil if there are no entries. The error lists one entry for each pattern.
func sensitiveError(entries []folder.Sensitive) error {
	if len(entries) == 0 {
		return nil
	}
	mergeSimilarNames(entries)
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
	err := &control.SensitiveError{Message: text + listEntries(examples), OnlyInclude: slices.Contains(patterns, ".")}
	if len(patterns) <= maxPatterns {
		err.Patterns = patterns
	}
	return err
}

// mergeSimilarNames applies maxSimilarNames to the patterns of entries.
func mergeSimilarNames(entries []folder.Sensitive) {
	seen := map[string]bool{}
	names := map[string]int{}
	for _, e := range entries {
		if !seen[e.Pattern] {
			seen[e.Pattern] = true
			names[hiddenPrefix.FindString(e.Pattern)]++
		}
	}
	for i, e := range entries {
		if prefix := hiddenPrefix.FindString(e.Pattern); prefix != "" && names[prefix] > maxSimilarNames {
			entries[i].Pattern = prefix + "*"
		}
	}
}
