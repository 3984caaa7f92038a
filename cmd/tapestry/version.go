package main

import (
	"cmp"
	_ "embed"
	"io"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// lastRelease is the release that this source follows.
const lastRelease = "0.11.0"

// release is the version to report if the build info has none. Release builds set it with -ldflags.
var release = development

const development = "development"

// archived holds the commit hash and date in a source archive made by git archive or GitHub, which
// expand the placeholders (see .gitattributes). In a checkout it starts with "$Format".
//
//go:embed commit.txt
var archived string

// build describes the source that this binary was built from.
type build struct {
	Version  string `json:"version"`
	Follows  string `json:"follows,omitempty"` // lastRelease, unless Version names a release
	Commit   string `json:"commit"`            // full hash or its first 12 digits; empty if unknown
	Date     string `json:"date"`              // commit date in RFC 3339 format; empty if unknown
	Modified bool   `json:"modified"`          // the working tree had uncommitted changes
	Go       string `json:"go"`
	Libp2p   string `json:"libp2p"`
}

func (c *cli) version() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  cobra.NoArgs,
		RunE:  func(*cobra.Command, []string) error { return c.printVersion() },
	}
}

func (c *cli) printVersion() error {
	b := thisBuild()
	return c.Print(b, func(w io.Writer) {
		termui.Row(w, "tapestry", b.Version)
		termui.OptionalRow(w, "after release", b.Follows)
		termui.OptionalRow(w, "commit", b.commitText())
		termui.Row(w, "go-libp2p", b.Libp2p)
		termui.Row(w, "go", b.Go)
	})
}

func thisBuild() build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	return describeBuild(info, archived)
}

// describeBuild determines the version from the module version, the source archive and the VCS
// stamp. Later sources override earlier ones.
func describeBuild(info *debug.BuildInfo, archived string) build {
	b := build{Version: release, Go: runtime.Version(), Libp2p: dependency(info, "github.com/libp2p/go-libp2p")}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		b.Version = v
		b.fromVersion(v)
	}
	if v, _, _ := strings.Cut(b.Version, "+"); v == development || module.IsPseudoVersion(v) {
		b.Follows = lastRelease
	}
	if commit, date, ok := strings.Cut(strings.TrimSpace(archived), " "); ok && !strings.HasPrefix(commit, "$") {
		b.Commit, b.Date = commit, date
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.time":
			b.Date = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

// fromVersion extracts the commit and its date from v if v is a pseudo-version.
func (b *build) fromVersion(v string) {
	v, _, _ = strings.Cut(v, "+")
	if commit, err := module.PseudoVersionRev(v); err == nil {
		b.Commit = commit
	}
	if date, err := module.PseudoVersionTime(v); err == nil {
		b.Date = date.Format(time.RFC3339)
	}
}

// commitText formats the commit on one line. It returns "" for a release, which its version
// identifies.
func (b build) commitText() string {
	switch {
	case b.Commit == "" && b.Version == release:
		return "unknown: it was built without version control information"
	case b.Commit == "":
		return ""
	}
	text := b.Commit[:min(len(b.Commit), 12)]
	if b.Date != "" {
		text += " of " + b.Date
	}
	if b.Modified {
		text += ", with changes that are not committed"
	}
	return text
}

func dependency(info *debug.BuildInfo, path string) string {
	for _, m := range info.Deps {
		if m.Path == path {
			return cmp.Or(m.Replace, m).Version
		}
	}
	return ""
}
