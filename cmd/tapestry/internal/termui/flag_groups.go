package termui

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

// groupAnnotation is the key of the flag annotation with the position and title of its group.
const groupAnnotation = "group"

// A FlagGroup is a section of a command's help.
type FlagGroup struct {
	Title string // empty for the flags that are in no group
	Flags *pflag.FlagSet
}

// AddFlagGroup adds the flags that define declares, as a section of the help.
func AddFlagGroup(flags *pflag.FlagSet, title string, define func(*pflag.FlagSet)) {
	position := strconv.Itoa(len(FlagGroups(flags)) + 1)
	group := pflag.NewFlagSet(title, pflag.ContinueOnError)
	define(group)
	group.VisitAll(func(f *pflag.Flag) {
		f.Annotations = map[string][]string{groupAnnotation: {position, title}}
		flags.AddFlag(f)
	})
}

// FlagGroups returns the flags that are in no group, and then the groups in the order of addition.
func FlagGroups(flags *pflag.FlagSet) []FlagGroup {
	groups := map[string]FlagGroup{}
	positions := map[string]int{}
	flags.VisitAll(func(f *pflag.Flag) {
		title := ""
		if a := f.Annotations[groupAnnotation]; a != nil {
			title = a[1]
			positions[title], _ = strconv.Atoi(a[0]) // AddFlagGroup wrote it.
		}
		if _, ok := groups[title]; !ok {
			groups[title] = FlagGroup{title, pflag.NewFlagSet(title, pflag.ContinueOnError)}
		}
		groups[title].Flags.AddFlag(f)
	})
	return slices.SortedFunc(maps.Values(groups), func(a, b FlagGroup) int {
		return cmp.Compare(positions[a.Title], positions[b.Title])
	})
}

// groupedUsages returns a section of the help for each group of flags.
func groupedUsages(flags *pflag.FlagSet) string {
	var b strings.Builder
	for _, g := range FlagGroups(flags) {
		b.WriteString("\n" + strings.TrimSpace(g.Title+" Flags:") + "\n" + g.Flags.FlagUsagesWrapped(HelpWidth))
	}
	return b.String()
}
