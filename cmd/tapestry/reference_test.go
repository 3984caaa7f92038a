//go:build !slim

package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
)

//go:generate go test -run ^TestReferenceIsCurrent$ -update

var update = flag.Bool("update", false, "rewrite the generated parts of the reference pages")

// generatedMarker separates the introduction of a reference page from its generated part.
const generatedMarker = "<!-- The rest of this page is generated from the help texts: go generate ./cmd/tapestry -->\n"

func TestReferenceIsCurrent(t *testing.T) {
	root := new(cli).root()
	for name, want := range map[string]string{"docs/settings.md": settingsReference(root), "docs/commands.md": commandsReference(root)} {
		path := filepath.Join(repository, name)
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		introduction, got, found := strings.Cut(string(page), generatedMarker)
		switch {
		case !found:
			t.Errorf("%s lacks the line %s", name, generatedMarker)
		case got == want:
		case *update:
			if err := os.WriteFile(path, []byte(introduction+generatedMarker+want), 0o644); err != nil {
				t.Error(err)
			}
		default:
			t.Errorf("%s is out of date; run: go generate ./cmd/tapestry", name)
		}
	}
}

// settingsReference returns a table of the settings, in alphabetical order.
func settingsReference(root *cobra.Command) string {
	flags := pflag.NewFlagSet("settings", pflag.ContinueOnError)
	daemon, _, _ := root.Find([]string{"daemon"})
	flags.AddFlagSet(daemon.Flags())
	flags.AddFlagSet(root.PersistentFlags())
	var b strings.Builder
	b.WriteString("\n| setting | type | default | description |\n| --- | --- | --- | --- |\n")
	flags.VisitAll(func(f *pflag.Flag) {
		if isSetting(f) {
			b.WriteString(flagRow(settingKey(f), f))
		}
	})
	return b.String()
}

func settingKey(f *pflag.Flag) string { return strings.ReplaceAll(f.Name, "-", "_") }

func isSetting(f *pflag.Flag) bool { return slices.Contains(config.Keys(), settingKey(f)) }

// commandsReference returns the global flags, an index of the commands, and a section for each.
func commandsReference(root *cobra.Command) string {
	var b strings.Builder
	b.WriteString("\n## Global flags\n" + flagTable(root.PersistentFlags(), nil))
	b.WriteString("\n## Index\n\n| command | purpose |\n| --- | --- |\n")
	commands := descendants(root)
	for _, cmd := range commands {
		name := strings.TrimPrefix(cmd.CommandPath(), "tapestry ")
		fmt.Fprintf(&b, "| [%s](#tapestry-%s) | %s |\n", name, strings.ReplaceAll(name, " ", "-"), markdown(cmd.Short))
	}
	for _, cmd := range commands {
		b.WriteString(commandSection(cmd))
	}
	return b.String()
}

// descendants returns the visible commands below cmd, each followed by its own.
func descendants(cmd *cobra.Command) (all []*cobra.Command) {
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			all = slices.Concat(all, []*cobra.Command{sub}, descendants(sub))
		}
	}
	return all
}

func commandSection(cmd *cobra.Command) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n## %s\n\n`%s %s`\n", cmd.CommandPath(), cmd.Parent().CommandPath(), cmd.Use)
	description := cmd.Long
	if description == "" {
		description = cmd.Short + "."
	}
	for paragraph := range strings.SplitSeq(description, "\n\n") {
		if strings.HasPrefix(paragraph, " ") { // preformatted
			fmt.Fprintf(&b, "\n```text\n%s\n```\n", unindent(paragraph))
		} else {
			fmt.Fprintf(&b, "\n%s\n", markdown(strings.ReplaceAll(paragraph, "\n", " ")))
		}
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, "\n```sh\n%s\n```\n", unindent(cmd.Example))
	}
	if cmd.Name() == "daemon" || cmd.Name() == "join" {
		return b.String() + "\nEvery [setting](settings.md) is a flag of this command.\n" + flagTable(cmd.LocalFlags(), isSetting)
	}
	return b.String() + flagTable(cmd.LocalFlags(), nil)
}

// flagTable returns a table of the visible flags, or "" if there are none. omit may be nil.
func flagTable(flags *pflag.FlagSet, omit func(*pflag.Flag) bool) string {
	var rows strings.Builder
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || omit != nil && omit(f) {
			return
		}
		name := "--" + f.Name
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		rows.WriteString(flagRow(name, f))
	})
	if rows.Len() == 0 {
		return ""
	}
	return "\n| flag | type | default | description |\n| --- | --- | --- | --- |\n" + rows.String()
}

func flagRow(name string, f *pflag.Flag) string {
	_, usage := pflag.UnquoteUsage(f)
	value := f.DefValue
	if m := statedDefault.FindStringSubmatch(usage); m != nil {
		usage, value = m[1], m[2]
	} else if slices.Contains([]string{"", "[]", "0", "0s"}, value) { // as in the help
		value = ""
	}
	return fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, flagType(f), markdown(value), markdown(usage))
}

// statedDefault matches the usage of a flag whose default is not its Go value.
var statedDefault = regexp.MustCompile(`^(.*) \(default: (.*)\)$`)

// sizeFlag matches the names of the flags that take units; see cmdline.LenientFlags.
var sizeFlag = regexp.MustCompile(`(-bytes|-memory|load-rate)$`)

func flagType(f *pflag.Flag) string {
	switch name, _ := pflag.UnquoteUsage(f); {
	case f.Value.Type() == "bool":
		return "boolean"
	case name == "stringArray", name == "strings":
		return "list"
	case name == "int" && sizeFlag.MatchString(f.Name):
		return "size"
	case name == "int", name == "uint":
		return "integer"
	case name == "float":
		return "number"
	default:
		return markdown(name)
	}
}

// markdown escapes the characters of a help text that Markdown would interpret.
var markdown = strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "$", `\$`, "~", `\~`).Replace

func unindent(text string) string { return strings.ReplaceAll("\n"+text, "\n  ", "\n")[1:] }
