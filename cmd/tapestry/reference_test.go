//go:build !slim

package main

import (
	"cmp"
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

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

//go:generate go test -run ^TestReferenceIsCurrent$ -update

var update = flag.Bool("update", false, "rewrite the generated parts of the reference pages")

// generatedMarker separates the introduction of a reference page from its generated part.
const generatedMarker = "<!-- The rest of this page is generated from the help texts: go generate ./cmd/tapestry -->\n"

func TestReferenceIsCurrent(t *testing.T) {
	root := new(cli).root()
	for name, want := range map[string]string{"docs/reference/settings.md": settingsReference(root), "docs/reference/commands.md": commandsReference(root)} {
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

// settingsReference lists the settings in the groups of the daemon's help.
func settingsReference(root *cobra.Command) string {
	daemon, _, _ := root.Find([]string{"daemon"})
	var b strings.Builder
	for _, group := range termui.FlagGroups(daemon.LocalFlags()) {
		if !group.Flags.HasAvailableFlags() {
			continue
		}
		fmt.Fprintf(&b, "\n## %s settings\n\n", group.Title)
		group.Flags.VisitAll(func(f *pflag.Flag) { b.WriteString(flagItem(settingKey(f), f)) })
	}
	return b.String()
}

func settingKey(f *pflag.Flag) string { return strings.ReplaceAll(f.Name, "-", "_") }

// A reference is the page of the commands. It has the text of each flag and paragraph only once.
type reference struct {
	strings.Builder
	flags      map[string]describedFlag // by name and description
	paragraphs map[string]bool
}

// A describedFlag is the first occurrence of a flag in the reference.
type describedFlag struct {
	cmd          *cobra.Command
	defaultValue string
}

// commandsReference returns the global flags, and a section for each command, by group.
func commandsReference(root *cobra.Command) string {
	r := &reference{flags: map[string]describedFlag{}, paragraphs: map[string]bool{}}
	r.WriteString("\n## Global flags\n")
	r.writeFlags(root, root.PersistentFlags())
	for _, group := range root.Groups() {
		fmt.Fprintf(r, "\n## %s commands\n", group.ID)
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID {
				r.writeCommand(cmd)
			}
		}
	}
	return r.String()
}

// writeCommand writes the sections of cmd and its subcommands.
func (r *reference) writeCommand(cmd *cobra.Command) {
	if !cmd.IsAvailableCommand() {
		return
	}
	fmt.Fprintf(r, "\n### %s\n", cmd.CommandPath())
	if cmd.Use != cmd.Name() {
		fmt.Fprintf(r, "\n`%s %s`\n", cmd.Parent().CommandPath(), cmd.Use)
	}
	for paragraph := range strings.SplitSeq(cmp.Or(cmd.Long, cmd.Short+"."), "\n\n") {
		key := cmd.Parent().Name() + paragraph
		if cmd.Parent().HasParent() && r.paragraphs[key] { // shared by the subcommands of one command
			continue
		}
		r.paragraphs[key] = true
		if strings.HasPrefix(paragraph, " ") { // preformatted
			fmt.Fprintf(r, "\n```text\n%s\n```\n", unindent(paragraph))
		} else {
			fmt.Fprintf(r, "\n%s\n", markdown(strings.ReplaceAll(paragraph, "\n", " ")))
		}
	}
	groups := termui.FlagGroups(cmd.LocalFlags())
	if len(groups) > 1 {
		r.WriteString("\nEvery [setting](settings.md) is a flag.\n")
	}
	for _, group := range groups {
		if group.Title == "" {
			r.writeFlags(cmd, group.Flags)
		}
	}
	for _, sub := range cmd.Commands() {
		r.writeCommand(sub)
	}
}

// writeFlags lists the flags of cmd, and refers to earlier commands for those that they share.
func (r *reference) writeFlags(cmd *cobra.Command, flags *pflag.FlagSet) {
	var items []string
	var owners []*cobra.Command
	shared := map[*cobra.Command][]string{}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		usage, value := describe(f)
		first, ok := r.flags[f.Name+usage]
		switch {
		case !ok:
			r.flags[f.Name+usage] = describedFlag{cmd, value}
			items = append(items, flagItem(flagNames(f), f))
			return
		case first.defaultValue != value:
			shared[first.cmd] = append(shared[first.cmd], fmt.Sprintf("`--%s` (default: %s)", f.Name, cmp.Or(value, f.DefValue)))
		case first.cmd != cmd.Parent() || !sharesMostFlags(cmd):
			shared[first.cmd] = append(shared[first.cmd], "`--"+f.Name+"`")
		}
		if !slices.Contains(owners, first.cmd) {
			owners = append(owners, first.cmd)
		}
	})
	for _, owner := range owners {
		items = append(items, sharedItem(cmd, owner, shared[owner]))
	}
	if len(items) > 0 {
		r.WriteString("\n" + strings.Join(items, ""))
	}
}

// sharedItem returns the list item that refers from cmd to flags of owner.
func sharedItem(cmd, owner *cobra.Command, flags []string) string {
	path := owner.CommandPath()
	link := fmt.Sprintf("[%s](#%s)", strings.TrimPrefix(path, "tapestry "), strings.ReplaceAll(path, " ", "-"))
	if owner != cmd.Parent() || !sharesMostFlags(cmd) {
		return fmt.Sprintf("- %s: see %s\n", strings.Join(flags, ", "), link)
	}
	item := "- The flags of " + link
	if _, lacks := parentFlags(cmd); len(lacks) > 0 {
		item += " except " + strings.Join(lacks, ", ")
	}
	if len(flags) > 0 {
		item += ", with " + strings.Join(flags, ", ")
	}
	return item + "\n"
}

// parentFlags divides the flags of cmd's parent into those that cmd has too, and the others.
func parentFlags(cmd *cobra.Command) (has, lacks []string) {
	cmd.Parent().LocalFlags().VisitAll(func(f *pflag.Flag) {
		if own := cmd.Flag(f.Name); own != nil && !own.Hidden {
			has = append(has, "`--"+f.Name+"`")
		} else if !f.Hidden {
			lacks = append(lacks, "`--"+f.Name+"`")
		}
	})
	return has, lacks
}

func sharesMostFlags(cmd *cobra.Command) bool {
	has, lacks := parentFlags(cmd)
	return len(has) > len(lacks)
}

func flagNames(f *pflag.Flag) string {
	if f.Shorthand != "" {
		return "-" + f.Shorthand + ", --" + f.Name
	}
	return "--" + f.Name
}

func flagItem(name string, f *pflag.Flag) string {
	usage, value := describe(f)
	if value != "" {
		usage += " (default: " + value + ")"
	}
	return fmt.Sprintf("- `%s%s`: %s\n", name, placeholder(f), markdown(usage))
}

// describe returns the description of a flag and its default, which is empty for a zero value.
func describe(f *pflag.Flag) (usage, value string) {
	_, usage = pflag.UnquoteUsage(f)
	if m := statedDefault.FindStringSubmatch(usage); m != nil {
		return m[1], m[2]
	}
	if slices.Contains([]string{"[]", "0", "0s", "false"}, f.DefValue) {
		return usage, ""
	}
	return usage, strings.Trim(f.DefValue, "[]")
}

// statedDefault matches the usage of a flag whose default is not its Go value.
var statedDefault = regexp.MustCompile(`^(.*) \(default: (.*)\)$`)

// sizeFlag matches the names of the flags that take units; see cmdline.LenientFlags.
var sizeFlag = regexp.MustCompile(`(-bytes|-memory|load-rate)$`)

// placeholder returns the form of a flag's value, such as "=SIZE", or "" for a boolean.
func placeholder(f *pflag.Flag) string {
	switch name, _ := pflag.UnquoteUsage(f); {
	case f.Value.Type() == "bool":
		return ""
	case strings.HasPrefix(name, "string"):
		return "=TEXT"
	case name == "int" && sizeFlag.MatchString(f.Name):
		return "=SIZE"
	case name == "int", name == "uint":
		return "=N"
	case name == "float":
		return "=NUMBER"
	default:
		return "=" + strings.ToUpper(name)
	}
}

// markdown escapes the characters of a help text that Markdown would interpret.
var markdown = strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "$", `\$`, "~", `\~`).Replace

func unindent(text string) string { return strings.ReplaceAll("\n"+text, "\n  ", "\n")[1:] }
